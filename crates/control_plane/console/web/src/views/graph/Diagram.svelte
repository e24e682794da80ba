<!-- Jobs as links, with arrows from each Job to those that depend on it. -->
<script lang="ts">
  import type { Graph, JobRow } from '../../api/types.ts';
  import RunTime from '../../components/RunTime.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import type { Layout, Topology } from '../../lib/graphLayout.ts';
  import { jobHref } from '../../lib/routes.ts';
  import { isQueued, STATES } from '../../lib/states.ts';
  import { printable } from '../../lib/text.ts';
  import { narrow } from '../../state/screen.ts';

  const { job, graph, layout }: { job: JobRow; graph: Graph; layout: (topology: Topology) => Layout } = $props();

  const LABELS: Record<string, string> = { Failed: 'if failed', Finished: 'always', IndexComplete: 'by index' };
  const TONES: Record<string, string> = { Met: 'plain', Partial: 'busy', Waiting: 'plain', Failed: 'bad' };

  const box = $derived({ width: narrow.current ? 150 : 220, height: 86 });
  // As text, so that the layout is computed again only when the shape of the graph changes, and not with each state.
  const topology = $derived(
    JSON.stringify({
      names: graph.nodes.map((node) => node.name).sort(),
      edges: graph.edges.map(({ from, to, condition }) => ({ from, to, label: LABELS[condition] ?? '' })),
      direction: narrow.current ? 'TB' : 'LR',
      box,
    } satisfies Topology),
  );
  const placed = $derived(layout(JSON.parse(topology) as Topology));
  const jobs = $derived(new Map(graph.nodes.map((node) => [node.name, node.job])));
  const isCurrent = (name: string) => name === job.name || jobs.get(name)?.uid === job.uid;

  function reveal(frame: HTMLElement) {
    void narrow.current;
    const node = frame.querySelector<HTMLElement>('.current');
    if (node)
      frame.scrollTo(
        node.offsetLeft + (node.offsetWidth - frame.clientWidth) / 2,
        node.offsetTop - frame.clientHeight / 2,
      );
  }
</script>

<div class="frame">
  <div class="scroller card" {@attach reveal}>
    <div class="canvas" style:width="{placed.width}px" style:height="{placed.height}px">
      <svg width={placed.width} height={placed.height} aria-hidden="true">
        {#each ['plain', 'busy', 'bad'] as tone (tone)}
          <marker
            id="arrow-{tone}"
            data-tone={tone}
            viewBox="0 0 8 8"
            refX="7"
            refY="4"
            orient="auto"
            markerWidth="5"
            markerHeight="5"
          >
            <path d="M0 0l8 4-8 4z" />
          </marker>
        {/each}
        {#each placed.edges as { path, label }, index (index)}
          {const state = $derived(graph.edges[index]?.state ?? 'Waiting')}
          <path
            class={['edge', { open: state !== 'Met' }]}
            data-tone={TONES[state]}
            d={path}
            marker-end="url(#arrow-{TONES[state]})"
          />
          {#if label.text}<text x={label.x} y={label.y + (narrow.current ? 4 : -6)}>{label.text}</text>{/if}
        {/each}
      </svg>
      <ul aria-label="Jobs in the graph">
        {#each placed.nodes as { name, x, y } (name)}
          {const row = $derived(jobs.get(name))}
          {const state = $derived(row?.state ?? 'missing')}
          {const needs = $derived(graph.edges.filter((edge) => edge.to === name).map((edge) => edge.from))}
          <li
            class={['card', { current: isCurrent(name), missing: !row, calm: row && isQueued(row) }]}
            data-tone={STATES[state].tone}
            data-row
            tabindex="-1"
            style:left="{x}px"
            style:top="{y}px"
            style:width="{box.width}px"
            style:height="{box.height}px"
          >
            {#if row}
              <a class="name clip" href={jobHref(row)} title={printable(`${row.name}\n${row.why}`)}>{row.name}</a>
              <a hidden href={jobHref(row, 'logs')} aria-keyshortcuts="o">Logs</a>
            {:else}
              <span class="clip">{printable(name)}</span>
            {/if}
            <p>
              <StateLabel {state} />{#if row?.started}<span class="muted wide-only"><RunTime run={row} /></span>{/if}
            </p>
            <span class="caption two-lines">
              {#if row?.why}{printable(row.why)}{:else if row?.started && narrow.current}<RunTime run={row} />{/if}
            </span>
            {#if needs.length > 0}<span class="hidden">Depends on {needs.join(', ')}.</span>{/if}
          </li>
        {/each}
      </ul>
    </div>
  </div>
</div>

<style>
  .frame {
    position: relative;
    flex: 1;
    min-height: 24rem;
  }
  .scroller {
    position: absolute;
    inset: 0;
    display: flex;
    overflow: auto;
    background: radial-gradient(var(--line) 1px, transparent 1.5px) 0 0 / 16px 16px local var(--surface);
  }
  .canvas {
    position: relative;
    flex: none;
    margin: auto;
  }
  svg {
    display: block;
  }
  marker {
    fill: var(--fill);
  }
  .edge {
    fill: none;
    stroke: var(--fill);
    stroke-width: 1.5;
  }
  .open {
    stroke-dasharray: 6 4;
  }
  .open[data-tone='bad'] {
    stroke-dasharray: 2 3;
  }
  text {
    fill: var(--muted);
    stroke: var(--surface);
    stroke-width: 6;
    paint-order: stroke;
    font-size: var(--text-s);
    text-anchor: middle;
  }
  li {
    position: absolute;
    display: grid;
    align-content: start;
    padding: 7px 10px 0;
    border-color: color-mix(in srgb, var(--fill) 55%, var(--surface));
    background: var(--tint);
    scroll-margin: var(--s5);
  }
  .current {
    border-color: var(--text);
    box-shadow: 0 0 0 1px var(--text);
  }
  .calm {
    filter: grayscale(1);
  }
  .missing {
    border-style: dashed;
  }
  a::after {
    content: '';
    position: absolute;
    inset: 0;
  }
  p {
    display: flex;
    justify-content: space-between;
    white-space: nowrap;
    font-size: var(--text-s);
  }
</style>
