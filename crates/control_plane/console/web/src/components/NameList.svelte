<script lang="ts">
  import { printable } from '../lib/text.ts';

  const { label, names }: { label: string; names: string[] } = $props();
</script>

<!-- svelte-ignore a11y_no_noninteractive_tabindex (it scrolls, so the keyboard must reach it) -->
<ul class="card" aria-label={label} tabindex="0">
  {#each names as name, index (index)}<li>{printable(name)}</li>{/each}
</ul>

<style>
  ul {
    max-height: 11.5rem;
    overflow-y: auto;
  }
  li {
    padding: var(--s1) var(--s3);
  }
  li + li {
    border-top: 1px solid var(--line);
  }
</style>
