<!-- The mark in the lower right corner of a cell, in an SVG box of 16 by 16. -->
<script lang="ts">
  import type { Mark } from '../../lib/marks.ts';

  const { mark }: { mark: Mark } = $props();

  const PATHS: Record<Mark, string> = {
    o: 'M12.5 10.3l2.2 2.2-2.2 2.2-2.2-2.2z',
    a: 'M10.5 12.5a2 2 0 1 0 4 0a2 2 0 1 0-4 0',
    c: 'M10.7 10.7l3.6 3.6m0-3.6l-3.6 3.6',
  };
</script>

<circle cx="12.5" cy="12.5" r="3.4" />
<path d={PATHS[mark]} class={{ filled: mark === 'o' }} />

<style>
  circle {
    fill: var(--surface);
  }
  path {
    fill: none;
    stroke: var(--text);
    stroke-width: 1;
  }
  .filled {
    fill: var(--text);
  }
</style>
