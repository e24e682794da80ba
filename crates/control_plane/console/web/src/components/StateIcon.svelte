<script lang="ts">
  import { isSolid, SHAPES, STATES, type State } from '../lib/states.ts';

  const { state }: { state: State } = $props();

  const { shape, tone } = $derived(STATES[state]);
</script>

<svg viewBox="0 0 16 16" class={[shape, { solid: isSolid(shape) }]} data-tone={tone} aria-hidden="true">
  <rect x="1.5" y="1.5" width="13" height="13" rx={isSolid(shape) ? 2.5 : 6.5} />
  <path d={SHAPES[shape]} />
</svg>

<style>
  svg {
    flex: none;
    width: var(--icon, 1rem);
    height: var(--icon, 1rem);
    fill: none;
    stroke: var(--tone);
    stroke-width: 1.5;
    stroke-linecap: round;
    stroke-linejoin: round;
  }
  .solid rect,
  .play path {
    fill: var(--tone);
  }
  .solid path {
    stroke: var(--surface);
    stroke-width: 1.8;
  }
  .dashed {
    stroke-dasharray: 2 3.1;
  }
</style>
