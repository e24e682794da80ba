// Describes the steps of a pipeline.
import type { Upstream } from '../api/types.ts';

/** Such as `after orders, users` or `if load fails`. */
export function conditions(after: Upstream[]): string {
  const plain = after.filter(({ condition }) => condition === 'Complete').map(({ name }) => name);
  const others = after.flatMap(
    ({ name, condition }) =>
      ({
        Failed: `if ${name} fails`,
        Finished: `after ${name}, even if it fails`,
        IndexComplete: `after each index of ${name}`,
      })[condition] ?? [],
  );
  return [...(plain.length > 0 ? [`after ${plain.join(', ')}`] : []), ...others].join('; ');
}

/** Such as `extract → load`. Failure handlers, cleanups and what follows them do not name a pipeline. */
export function pipelineName(steps: { name: string; after: Upstream[] }[]): string {
  const handlers = new Set<string>();
  for (const { name, after } of steps) {
    if (after.some((on) => ['Failed', 'Finished'].includes(on.condition) || handlers.has(on.name))) handlers.add(name);
  }
  const [first, ...rest] = steps.map(({ name }) => name);
  return [first, rest.findLast((name) => !handlers.has(name))].filter(Boolean).join(' → ');
}
