<!-- The title of a list, with its filters. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  const { title, about, children }: { title: string; about?: string; children: Snippet } = $props();
</script>

<svelte:head><title>{title} · Raftsman</title></svelte:head>

<div class="cluster">
  <div class="title">
    <h1>{title}</h1>
    {#if about}<p class="muted clip">{about}</p>{/if}
  </div>
  {@render children()}
</div>

<style>
  h1 {
    flex: none;
  }
  .title {
    display: flex;
    flex: 1 0 auto;
    align-items: baseline;
    gap: var(--s3);
    min-width: 0;
  }
  @media (width < 760px) {
    .title {
      flex-basis: 100%;
    }
  }
</style>
