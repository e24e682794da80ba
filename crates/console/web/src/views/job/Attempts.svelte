<!-- The original Job, its retries, and other Jobs that had this name. -->
<script lang="ts">
  import type { JobRow } from '../../api/types.ts';
  import Ago from '../../components/Ago.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import { jobHref } from '../../lib/routes.ts';

  const { attempts, current }: { attempts: JobRow[]; current: string } = $props();
</script>

<nav class="cluster" aria-labelledby="attempts">
  <h2 id="attempts">Attempts</h2>
  {#each attempts as attempt (attempt.uid)}
    <a class="card" href={jobHref(attempt)} aria-current={attempt.uid === current ? 'page' : undefined}>
      <StateLabel state={attempt.state} />
      <span class="clip">{attempt.name}</span>
      <span class="muted"><Ago time={attempt.created} /></span>
    </a>
  {/each}
</nav>

<style>
  h2 {
    margin-right: var(--s2);
  }
  a {
    display: flex;
    gap: var(--s2);
    max-width: 100%;
    padding: 5px 10px;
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
