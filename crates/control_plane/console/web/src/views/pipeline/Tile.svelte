<!-- One cell of the grid, in an SVG box of 16 by 16. -->
<script lang="ts">
  import { isSolid, SHAPES, STATES, type State } from '../../lib/states.ts';

  const { state }: { state: State } = $props();

  const { shape, tone } = $derived(STATES[state]);
</script>

<g class={[shape, { solid: isSolid(shape) }]} data-tone={tone}>
  <rect x="1.2" y="1.2" width="13.6" height="13.6" rx="2.2" />
  <path d={SHAPES[shape]} />
</g>

<style>
  rect {
    fill: color-mix(in srgb, var(--fill) 24%, var(--surface));
  }
  path {
    fill: none;
    stroke: var(--tone);
    stroke-width: 1.3;
    stroke-linecap: round;
    stroke-linejoin: round;
  }
  .dashed rect {
    fill: none;
    stroke: var(--line-strong);
    stroke-width: 0.5;
    stroke-dasharray: 1.2 1.2;
  }
  .again rect,
  .bar rect {
    stroke: var(--tone);
    stroke-width: 0.6;
  }
  .solid rect,
  .play path {
    fill: var(--tone);
  }
  .solid path {
    stroke: var(--surface);
    stroke-width: 1.6;
  }
</style>
