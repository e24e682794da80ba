<script lang="ts">
  import { STATES, type Shape, type State } from '../lib/states.ts';

  const { state }: { state: State } = $props();

  const PATHS: Record<Shape, string> = {
    cross: 'M5.5 5.5l5 5m0-5l-5 5',
    check: 'M5.2 8.2l2 2 3.6-4.2',
    clock: 'M8 4.8V8l2.2 1.5',
    play: 'M6.8 5.8v4.4L10.4 8z',
    pause: 'M6.4 5.8v4.4m3.2-4.4v4.4',
    slash: 'M3.8 12.2l8.4-8.4',
    dashed: '',
  };
  const { shape, tone } = $derived(STATES[state]);
</script>

<svg viewBox="0 0 16 16" class={shape} data-tone={tone} aria-hidden="true">
  <rect x="1.5" y="1.5" width="13" height="13" rx={shape === 'cross' ? 2.5 : 6.5} />
  <path d={PATHS[shape]} />
</svg>

<style>
  svg {
    flex: none;
    width: 1rem;
    height: 1rem;
    fill: none;
    stroke: var(--tone);
    stroke-width: 1.5;
    stroke-linecap: round;
    stroke-linejoin: round;
  }
  .cross rect,
  .play path {
    fill: var(--tone);
  }
  .cross path {
    stroke: var(--surface);
    stroke-width: 1.8;
  }
  .dashed {
    stroke-dasharray: 2 3.1;
  }
</style>
