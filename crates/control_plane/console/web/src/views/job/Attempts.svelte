<!-- Links to related Jobs, with their states. -->
<script lang="ts">
  import type { JobRow } from '../../api/types.ts';
  import Ago from '../../components/Ago.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import { jobHref } from '../../lib/routes.ts';
  import { printable } from '../../lib/text.ts';

  const { label, attempts, current }: { label: string; attempts: JobRow[]; current: string } = $props();
</script>

<nav class="cluster" aria-label={label}>
  <span class="caption">{label}</span>
  {#each attempts as attempt (attempt.uid)}
    <a class="card" href={jobHref(attempt)} aria-current={attempt.uid === current ? 'page' : undefined}>
      <StateLabel state={attempt.state} />
      <span class="clip">{attempt.name}</span>
      {#if attempt.changes}<span class="muted clip">with {printable(attempt.changes.join(', '))}</span>{/if}
      <span class="muted"><Ago time={attempt.created} /></span>
    </a>
  {/each}
</nav>

<style>
  nav {
    padding: 6px var(--s4);
    border-top: 1px solid var(--line);
  }
  a {
    display: flex;
    gap: var(--s2);
    max-width: 100%;
    padding: 2px var(--s2);
    color: inherit;
    text-decoration: none;
    white-space: nowrap;
  }
  a:hover {
    border-color: var(--line-strong);
  }
  a[aria-current] {
    border-color: var(--text);
  }
</style>
