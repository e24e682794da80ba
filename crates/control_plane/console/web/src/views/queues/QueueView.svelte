<!-- One queue: its quota, the Jobs that hold it, and those that wait. -->
<script lang="ts">
  import type { QueuePage } from '../../api/types.ts';
  import ActionButton from '../../components/ActionButton.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import Unavailable from '../../components/Unavailable.svelte';
  import { actionsOf } from '../../lib/actions.ts';
  import { count } from '../../lib/format.ts';
  import { listHref } from '../../lib/routes.ts';
  import { STATES } from '../../lib/states.ts';
  import { printable, sentence } from '../../lib/text.ts';
  import { Live } from '../../state/feed.svelte.ts';
  import Entries from './Entries.svelte';
  import Quotas from './Quotas.svelte';

  const { name }: { name: string } = $props();

  const live = new Live<QueuePage>('queue', () => ({ name, rows: 100 }));
  const page = $derived(live.value);
  const queue = $derived(page?.queue);
</script>

<svelte:head><title>{printable(name)} · Raftsman</title></svelte:head>

<div class="heading">
  <nav class="muted" aria-label="Breadcrumb"><a href={listHref('queues')}>All queues</a></nav>
  <div class="cluster spread">
    <div class="cluster title">
      <h1>{printable(name)}</h1>
      {#if queue}
        <span class="badge" data-tone={STATES[queue.state].tone} role="status"><StateLabel state={queue.state} /></span>
      {/if}
    </div>
    {#if queue}
      {#each actionsOf(queue) as action (action)}
        <ActionButton {action} target={queue} look={action === 'release' ? 'primary' : ''} />
      {/each}
    {/if}
  </div>
</div>
{#if !page || !queue}
  <Unavailable feed={live} what="this queue" />
{:else}
  {#if queue.why}<p class="card why" data-tone={STATES[queue.state].tone}>{sentence(printable(queue.why))}.</p>{/if}
  <div class="summary">
    <section class="card stack" aria-labelledby="quota">
      <h2 id="quota">Quota <span class="caption">used / own</span></h2>
      <Quotas {queue} />
    </section>
    <section class="card" aria-label="Settings">
      <dl>
        {#if queue.strategy}
          <dt>Order</dt>
          <dd>
            {queue.strategy === 'StrictFIFO' ? 'Strict: no Job passes another' : 'Best effort: Jobs that fit may pass'}
          </dd>
        {/if}
        {#if queue.cohort}
          <dt>Cohort</dt>
          <dd>{queue.cohort}, with weight {queue.weight}</dd>
        {/if}
        {#if queue.maxLength !== undefined}
          <dt>Maximum length</dt>
          <dd>{count(queue.maxLength)}</dd>
        {/if}
        <dt>LocalQueues</dt>
        <dd>
          {#each queue.localQueues as local (`${local.ns}/${local.name}`)}
            <p>
              {local.ns}/{local.name}
              {#if local.state !== 'active'}<StateLabel state={local.state} />{/if}
            </p>
          {:else}
            None
          {/each}
          {#if queue.localQueueCount > queue.localQueues.length}
            <p class="muted">and {count(queue.localQueueCount - queue.localQueues.length)} more</p>
          {/if}
        </dd>
      </dl>
    </section>
  </div>
  <Entries title="Admitted" entries={page.admitted} total={queue.admitted} hidden={page.admittedHidden} />
  <Entries title="Waiting" entries={page.waiting} total={queue.waiting} hidden={page.waitingHidden} />
  {#if queue.notReady > 0}
    <Entries title="Not ready" entries={page.notReady} total={queue.notReady} hidden={page.notReadyHidden} />
  {/if}
{/if}

<style>
  .heading {
    margin-top: calc(var(--gutter) / -3);
  }
  nav a {
    display: inline-block;
    padding: 2px 0 3px;
    color: inherit;
    text-decoration-color: var(--line-strong);
  }
  .title {
    min-height: var(--control);
    column-gap: var(--s3);
  }
  .why {
    padding: var(--s2) var(--s4);
    border-left: 4px solid var(--fill);
    background: var(--tint);
    overflow-wrap: anywhere;
  }
  .summary {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(18rem, 1fr));
    gap: var(--s3);
  }
  section {
    padding: var(--s3) var(--s4);
  }
  h2 {
    font-size: var(--text-m);
  }
  h2 .caption {
    font-weight: 400;
  }
  dl {
    display: grid;
    grid-template-columns: auto minmax(0, 1fr);
    gap: var(--s1) var(--s4);
    overflow-wrap: anywhere;
  }
  dt {
    color: var(--muted);
  }
</style>
