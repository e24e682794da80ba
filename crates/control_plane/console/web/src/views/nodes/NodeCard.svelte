<script lang="ts">
  import type { NodeRow } from '../../api/types.ts';
  import ActionButton from '../../components/ActionButton.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import { actionsOf } from '../../lib/actions.ts';
  import { count, duration, plural } from '../../lib/format.ts';
  import { jobHref } from '../../lib/routes.ts';
  import { STATES } from '../../lib/states.ts';
  import { printable } from '../../lib/text.ts';
  import { clock } from '../../state/clock.svelte.ts';
  import Meters from './Meters.svelte';

  const { node }: { node: NodeRow } = $props();

  const unlisted = $derived(node.podCount - node.pods.length);
  const evicted = $derived([
    ...node.pods.map((pod) => `${pod.ns}/${pod.name}`),
    ...(unlisted > 0 ? [`and ${count(unlisted)} more`] : []),
  ]);
  const note = $derived(
    node.requested ? `It has ${plural(node.podCount, 'Pod')} now.` : 'Only the Pods that you may see are listed.',
  );
</script>

<div class="card stack {node.state}" data-tone={STATES[node.state].tone}>
  <div class="top">
    <h2 class="clip" title="{node.name}, version {printable(node.version)}">{node.name}</h2>
    <StateLabel state={node.state} />
  </div>
  {#if node.state === 'down'}
    <p>
      Not ready{#if node.since}&nbsp;for {duration(clock.now - node.since)}{/if}{'cordon' in node.actions
        ? ''
        : ', and cordoned'}. Run <code>raftsman doctor</code> on it, and check that the agent is running.
    </p>
  {:else if node.state === 'cordoned'}
    <p>Accepts no new Pods until it is uncordoned.</p>
  {/if}
  {#if node.problems.length > 0}
    <p class="toned" data-tone="warn"><strong>{printable(node.problems.join(', '))}</strong></p>
  {/if}
  {#each node.notes ?? [] as text (text)}<p class="note">{printable(text)}</p>{/each}
  <Meters allocatable={node.allocatable} requested={node.state === 'down' ? undefined : node.requested} />
  <div class="bottom">
    {#if node.podCount > 0}
      <details>
        <summary>{plural(node.podCount, 'Pod')}</summary>
        <ul>
          {#each node.pods as { ns, name, job } (`${ns}/${name}`)}
            <li class="clip">
              {#if job}<a href={jobHref({ ns, name: job })}>{name}</a>{:else}{name}{/if}
            </li>
          {/each}
          {#if unlisted > 0}<li class="muted">and {count(unlisted)} more</li>{/if}
        </ul>
      </details>
    {:else}
      <p class="muted">{node.requested ? 'No Pods' : 'None of your Pods'}</p>
    {/if}
    <div class="actions">
      {#each actionsOf(node) as action (action)}
        <ActionButton {action} target={node} look="small" {...action === 'drain' ? { note, affected: evicted } : {}} />
      {/each}
    </div>
  </div>
</div>

<style>
  .card {
    padding: var(--s3) var(--s4);
  }
  .card:not(.ready) {
    border-color: var(--fill);
    background: var(--tint);
  }
  .note {
    overflow-wrap: anywhere;
  }
  .top {
    display: flex;
    align-items: center;
    justify-content: space-between;
    gap: var(--s2);
  }
  h2 {
    font-size: 0.875rem;
  }
  .bottom {
    position: relative;
    margin-top: auto;
    padding-top: var(--s1);
  }
  summary,
  .bottom p {
    width: fit-content;
    line-height: calc(var(--control) - 6px);
  }
  summary {
    cursor: pointer;
  }
  li {
    line-height: 1.5rem;
  }
  .actions {
    position: absolute;
    top: var(--s1);
    right: 0;
    display: flex;
    gap: 6px;
  }
</style>
