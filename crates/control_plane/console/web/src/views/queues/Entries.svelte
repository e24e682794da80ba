<!-- The Jobs of a queue that are admitted, waiting or not ready, in order. -->
<script lang="ts">
  import type { QueueEntry } from '../../api/types.ts';
  import Ago from '../../components/Ago.svelte';
  import { count, plural } from '../../lib/format.ts';
  import { amounts, beyondQueue } from '../../lib/queues.ts';
  import { jobHref } from '../../lib/routes.ts';
  import { printable } from '../../lib/text.ts';
  import Expected from './Expected.svelte';

  interface Props {
    title: 'Admitted' | 'Waiting' | 'Not ready';
    entries: QueueEntry[];
    total: number;
    /** How many of them the user may not see. */
    hidden: number;
  }
  const { title, entries, total, hidden }: Props = $props();

  const waits = $derived(title === 'Waiting');
  const holds = $derived(title === 'Admitted');
  const unlisted = $derived(total - hidden - entries.length);
</script>

<section class="stack">
  <h2>{title} <span class="muted number">{count(total)}</span></h2>
  {#if entries.length > 0}
    <div class={['card', { waits }]} role="table" aria-label="{title} Jobs">
      <div class="row head" role="row">
        {#if waits}<div role="columnheader" class="end">Position</div>{/if}
        <div role="columnheader">Job</div>
        <div role="columnheader">{holds ? 'Holds' : 'Requests'}</div>
        <div role="columnheader">
          {#if holds}<span class="hidden">Note</span>{:else}Cause{/if}
        </div>
        <div role="columnheader" class="end">Priority</div>
        <div role="columnheader" class="end">{holds ? 'Admitted' : 'Created'}</div>
        <div role="columnheader" class="end">Expected {holds ? 'end' : 'start'}</div>
      </div>
      {#each entries as entry (entry.uid)}
        {const size = $derived(
          [entry.pods && plural(entry.pods, 'Pod'), amounts(entry.requests)].filter(Boolean).join(', '),
        )}
        <div class="row" role="row" tabindex="-1" data-row>
          {#if waits}<div role="cell" class="position number end">{count(entry.position)}</div>{/if}
          <div role="cell" class="job clip" title="{entry.ns}/{entry.name}">
            {#if entry.kind === 'Job'}
              <a class="name" href={jobHref(entry)}>{entry.name}</a>
            {:else}
              <span class="name">{entry.name}</span> <span class="tag">Pod</span>
            {/if}
            <span class="muted">{entry.ns}</span>
          </div>
          <div role="cell" class="size clip" title={size}>{size}</div>
          <div role="cell" class="why clip" title={printable(entry.why)}>{printable(beyondQueue(entry.why))}</div>
          <div role="cell" class="number end wide-only">{entry.priority}</div>
          <div role="cell" class="muted end wide-only"><Ago time={entry.since} /></div>
          <div role="cell" class={['expected end', { 'wide-only': !entry.expected }]}>
            <span class="narrow-only muted">{holds ? 'ends' : 'starts'}</span>
            <Expected estimate={entry.expected} />
          </div>
        </div>
      {/each}
    </div>
  {:else if total === 0}
    <p class="muted">{waits ? 'No Job is waiting.' : 'No Job holds quota.'}</p>
  {/if}
  {#if unlisted > 0}<p class="muted">And {count(unlisted)} more.</p>{/if}
  {#if hidden > 0}<p class="muted">
      {plural(hidden, 'Job')} that you may not see {hidden === 1 ? 'is' : 'are'} not listed.
    </p>{/if}
</section>

<style>
  .card {
    --columns: minmax(0, 3fr) minmax(0, 3fr) minmax(0, 4fr) 3rem 4.5rem 5.5rem;
    overflow: clip;
  }
  .row {
    display: grid;
    grid-template-columns: var(--columns);
    align-items: center;
    gap: 2px var(--s4);
    padding: var(--s2) var(--s3);
    scroll-margin: var(--s5);
    outline: none;
  }
  .waits .row {
    grid-template-columns: 3rem var(--columns);
  }
  .row + .row {
    border-top: 1px solid var(--line);
  }
  .row:not(.head):is(:hover, :focus-within) {
    background: var(--sunken);
  }
  .row:focus-within {
    box-shadow: inset 3px 0 var(--accent);
  }
  .head {
    color: var(--muted);
    font-size: var(--text-s);
    font-weight: 500;
    white-space: nowrap;
  }
  .name {
    margin-right: var(--s1);
  }
  @media (width < 760px) {
    .card .row {
      grid-template-areas: 'position job expected' 'position size size' 'position why why';
      grid-template-columns: auto minmax(0, 1fr) auto;
      gap: 0;
    }
    .head {
      position: absolute;
      width: 1px;
      height: 1px;
      overflow: hidden;
      clip-path: inset(50%);
    }
    .head + .row {
      border-top: 0;
    }
    .position {
      grid-area: position;
      align-self: start;
      margin-right: var(--s3);
    }
    .job {
      grid-area: job;
    }
    .expected {
      grid-area: expected;
      margin-left: var(--s2);
    }
    .size {
      grid-area: size;
    }
    .why {
      grid-area: why;
    }
    .size,
    .why {
      color: var(--muted);
      font-size: var(--text-s);
    }
  }
</style>
