<!-- The files that a Job has collected: one download for each task. -->
<script lang="ts">
  import type { JobPage, Results } from '../../api/types.ts';
  import Ago from '../../components/Ago.svelte';
  import Command from '../../components/Command.svelte';
  import Unavailable from '../../components/Unavailable.svelte';
  import { bytes, plural } from '../../lib/format.ts';
  import { hasEnded } from '../../lib/states.ts';
  import { shellWord } from '../../lib/text.ts';
  import { Live } from '../../state/feed.svelte.ts';
  import Download from './Download.svelte';
  import Parameters from './Parameters.svelte';

  const { page }: { page: JobPage } = $props();

  const { ns, name, uid, completions = 1 } = $derived(page.job);
  /** The first index of each page that the user has moved to. */
  const trail = $state<number[]>([]);
  const params = () => ({ ns, name, uid, from: trail.at(-1), rows: 12 });
  const live = new Live<Results>('results', params);
</script>

<section class="stack" aria-labelledby="results">
  <h2 id="results">Results</h2>
  {#if !live.value}
    <Unavailable feed={live} what="the results" />
  {:else if 'denied' in live.value}
    <p class="muted">Your role does not allow reading results. That needs the permission <code>get files</code>.</p>
  {:else}
    {const { rows, from, next, expired, absent } = $derived(live.value)}
    {const isPaged = $derived(from > 0 || next !== undefined)}
    {const tasks = (count: number) => plural(count, 'task') + (isPaged ? ' in this range' : '')}
    {const hasPartial = $derived(rows.some((row) => row.partial))}
    {#if isPaged}
      <nav class="cluster" aria-label="Pages of results">
        <button class="button" disabled={from === 0} onclick={() => trail.pop()}>Previous</button>
        <button class="button" disabled={!next} onclick={() => next && !live.busy && trail.push(next)}>Next</button>
        <label class="muted">
          From index
          <input
            class="field"
            type="number"
            min="0"
            max={completions - 1}
            value={from}
            onchange={({ currentTarget: field }) => field.reportValidity() && trail.push(Number(field.value))}
          />
          to {(next ?? completions) - 1}
        </label>
      </nav>
    {/if}
    {#if expired > 0}
      <p class="callout" data-tone="warn">The results of {tasks(expired)} have expired or were deleted.</p>
    {/if}
    {#if absent > 0}<p class="muted">No results from {tasks(absent)}{hasEnded(page.job.state) ? '' : ' yet'}.</p>{/if}
    {#if rows.length > 0}
      <ul>
        {#each rows as row (row.id)}
          <li class="card cluster">
            <strong class="number">{row.index === undefined ? 'Files' : `Index ${row.index}`}</strong>
            {#if row.partial}<strong class="toned" data-tone="warn">Partial</strong>{/if}
            <span class="muted">{bytes(row.bytes)}, <Ago time={row.time} /></span>
            <Download job={page.job} id={row.id} file={row.file} />
            <Parameters index={row.index} />
          </li>
        {/each}
      </ul>
      {#if hasPartial}<p class="muted">Partial: the task has not succeeded, so its files may be incomplete.</p>{/if}
      <Command text="raftsman job download {shellWord(name)} -n {shellWord(ns)}{hasPartial ? ' --partial' : ''}" />
      {#if !page.job.retryOf && page.attempts.at(-1)?.uid !== uid}
        <p class="muted">The command downloads the latest Job of this name, or its latest retry or rerun.</p>
      {/if}
    {/if}
  {/if}
</section>

<style>
  ul {
    display: grid;
    grid-template-columns: repeat(auto-fill, minmax(min(23rem, 100%), 1fr));
    gap: var(--s1) var(--s2);
  }
  li {
    padding: var(--s1) var(--s1) var(--s1) var(--s3);
  }
  li :global(button) {
    margin-left: auto;
  }
  li :global(samp) {
    width: 100%;
  }
  input {
    width: 6rem;
  }
</style>
