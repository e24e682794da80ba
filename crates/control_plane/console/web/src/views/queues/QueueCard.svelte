<script lang="ts">
  import type { QueueRow } from '../../api/types.ts';
  import ActionButton from '../../components/ActionButton.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import { actionsOf } from '../../lib/actions.ts';
  import { count } from '../../lib/format.ts';
  import { queueHref } from '../../lib/routes.ts';
  import { STATES } from '../../lib/states.ts';
  import { printable, sentence } from '../../lib/text.ts';
  import Quotas from './Quotas.svelte';

  const { queue }: { queue: QueueRow } = $props();
</script>

<div class="card stack {queue.state}" data-tone={STATES[queue.state].tone}>
  <div class="line">
    <h2 class="clip">
      <a class="name" href={queueHref(queue.name)}>{queue.name}</a>
      {#if queue.cohort}<span class="caption">cohort {queue.cohort}</span>{/if}
    </h2>
    <StateLabel state={queue.state} />
  </div>
  {#if queue.why}<p>{sentence(printable(queue.why))}.</p>{/if}
  {#if queue.state !== 'missing'}<Quotas {queue} most={6} />{/if}
  <div class="line bottom">
    <p class="number">
      <strong>{count(queue.admitted)}</strong> admitted, <strong>{count(queue.waiting)}</strong> waiting
      {#if queue.notReady > 0}and <strong>{count(queue.notReady)}</strong> not ready{/if}
    </p>
    {#each actionsOf(queue) as action (action)}<ActionButton {action} target={queue} look="small" />{/each}
  </div>
</div>

<style>
  .card {
    padding: var(--s3) var(--s4);
    overflow-wrap: anywhere;
  }
  .card:not(.active) {
    border-color: var(--fill);
    background: var(--tint);
  }
  .line {
    display: flex;
    align-items: center;
    justify-content: space-between;
    gap: var(--s2);
  }
  h2 {
    font-size: 0.875rem;
  }
  h2 .caption {
    margin-left: var(--s1);
    font-weight: 400;
  }
  .bottom {
    margin-top: auto;
    padding-top: var(--s1);
  }
</style>
