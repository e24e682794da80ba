import assert from 'node:assert/strict';
import { test } from 'node:test';
import { layout } from './graphLayout.ts';

test('a Job is to the right of its dependency, whatever their names', () => {
  const { nodes, edges } = layout({
    names: ['a', 'constructor'],
    edges: [{ from: 'constructor', to: 'a', label: 'if failed' }],
    direction: 'LR',
    box: { width: 100, height: 40 },
  });
  const [first, second] = nodes;
  assert.ok(first?.name === 'constructor' && second && second.x > first.x + 100);
  assert.ok(edges[0]?.path.endsWith(` ${second.x},${second.y + 20}`));
});
