<!-- The life of one Pod. Its phases differ in height as well as in colour. -->
<script lang="ts">
  import type { PodRow } from '../../api/types.ts';
  import { duration } from '../../lib/format.ts';
  import { position, type Span } from '../../lib/scale.ts';
  import { STATES } from '../../lib/states.ts';

  const { pod, span }: { pod: PodRow; span: Span } = $props();

  const phases = $derived.by(() => {
    const end = pod.ended ?? span.to;
    const result = pod.state === 'failed' || pod.state === 'succeeded' ? STATES[pod.state].tone : 'busy';
    return [
      { name: 'waiting', tone: 'warn', from: pod.created, to: pod.scheduled ?? pod.started ?? end },
      { name: 'starting', tone: 'warn', from: pod.scheduled, to: pod.started ?? end },
      { name: 'running', tone: result, from: pod.started, to: end },
    ].flatMap(({ from, ...phase }) => (from === undefined ? [] : [{ from, ...phase }]));
  });
  const label = $derived(phases.map(({ name, from, to }) => `${name} ${duration(to - from)}`).join(', '));
</script>

<div role="img" aria-label={label} title={label}>
  {#each phases as { name, tone, from, to } (name)}
    <span
      class={name}
      data-tone={tone}
      style:left="min({position(span, from)}%, 100% - 3px)"
      style:width="{position(span, to) - position(span, from)}%"
    ></span>
  {/each}
</div>

<style>
  div {
    position: relative;
    display: flex;
    align-items: center;
    height: 12px;
  }
  span {
    position: absolute;
    height: 2px;
    background: var(--fill);
  }
  .starting {
    height: 6px;
  }
  .running {
    min-width: 3px;
    height: 12px;
    border-radius: 2px;
  }
</style>
