// Places the Jobs of a dependency graph. It is loaded only with the graph view.
import { graphlib, layout as arrange } from '@dagrejs/dagre';

export interface Topology {
  names: string[];
  edges: { from: string; to: string; label: string }[];
  direction: 'LR' | 'TB';
  box: { width: number; height: number };
}

export interface Point {
  x: number;
  y: number;
}

export interface Layout {
  width: number;
  height: number;
  /** The top left corner of each Job, in reading order. */
  nodes: (Point & { name: string })[];
  edges: { from: string; to: string; path: string; label: Point & { text: string } }[];
}

const MARGIN = 16;

/** A curve through `points` that leaves and reaches each of them in the graph's direction. */
function curve(points: Point[], across: boolean): string {
  return points
    .map((point, index) => {
      const last = points[index - 1];
      if (!last) return `M${point.x},${point.y}`;
      const [x, y] = [(last.x + point.x) / 2, (last.y + point.y) / 2];
      return `C${across ? `${x},${last.y} ${x},${point.y}` : `${last.x},${y} ${point.x},${y}`} ${point.x},${point.y}`;
    })
    .join('');
}

export function layout({ names, edges, direction, box }: Topology): Layout {
  const across = direction === 'LR';
  const graph = new graphlib.Graph();
  graph.setGraph({ rankdir: direction, nodesep: 20, edgesep: 8, ranksep: 56, marginx: MARGIN, marginy: MARGIN });
  // The prefix keeps a Job named "constructor" apart from the properties of dagre's objects.
  const id = (name: string) => `job:${name}`;
  for (const name of names) graph.setNode(id(name), { ...box });
  for (const { from, to, label } of edges) {
    graph.setEdge(id(from), id(to), { width: label.length * 6.5, height: label ? 4 : 0, labelpos: 'c' });
  }
  arrange(graph);

  const centre = (name: string) => graph.node(id(name)) as Point;
  // Jobs that dagre puts almost in line are put exactly in line.
  const axis = across ? 'y' : 'x';
  let line = -Infinity;
  for (const point of names.map(centre).sort((a, b) => a[axis] - b[axis])) {
    if (point[axis] - line > 12) line = point[axis];
    point[axis] = line;
  }
  const port = (name: string, side: number): Point => {
    const { x, y } = centre(name);
    return across ? { x: x + (side * box.width) / 2, y } : { x, y: y + (side * box.height) / 2 };
  };
  const { width = 0, height = 0 } = graph.graph() as { width?: number; height?: number };
  return {
    width,
    height,
    nodes: names
      .map((name) => ({ name, x: centre(name).x - box.width / 2, y: centre(name).y - box.height / 2 }))
      .sort((a, b) => (across ? a.x - b.x || a.y - b.y : a.y - b.y || a.x - b.x)),
    edges: edges.map(({ from, to, label }) => {
      const edge = graph.edge(id(from), id(to)) as Partial<Point> & { points: Point[] };
      const bends = edge.points.slice(1, -1);
      // Neighbouring ranks need no bend, unless a label sits on it.
      const points = [port(from, 1), ...(bends.length > 1 || label ? bends : []), port(to, -1)];
      return { from, to, path: curve(points, across), label: { x: edge.x ?? 0, y: edge.y ?? 0, text: label } };
    }),
  };
}
