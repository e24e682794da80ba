<!-- Stands in for content that is empty, loading or unavailable. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  const { title, children }: { title: string; children?: Snippet } = $props();
</script>

<div class="card stack">
  <p class="title">{title}</p>
  {@render children?.()}
</div>

<style>
  div {
    align-items: center;
    padding: var(--s6) var(--s4);
    text-align: center;
    overflow-wrap: anywhere;
  }
  .title {
    font-size: var(--text-l);
    font-weight: 600;
  }
</style>
