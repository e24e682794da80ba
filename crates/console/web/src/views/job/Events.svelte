<script lang="ts">
  import type { JobEvent } from '../../api/types.ts';
  import Ago from '../../components/Ago.svelte';
  import { count, plural } from '../../lib/format.ts';
  import { printable } from '../../lib/text.ts';

  const { events, deleted }: { events?: JobEvent[]; deleted?: boolean } = $props();

  const warnings = $derived(events?.filter((event) => event.warning).length);
</script>

{#if events?.length}
  <details class="card">
    <summary>
      <strong>Events</strong>
      <span class="muted">{count(events.length)} recent{warnings ? `, ${plural(warnings, 'warning')}` : ''}</span>
    </summary>
    <ul>
      {#each events as event, index (index)}
        <li>
          <span class="muted"><Ago time={event.time} /></span>
          <strong class={{ toned: event.warning }} data-tone="warn">
            {event.warning ? 'Warning:' : ''}
            {printable(event.reason)}
          </strong>
          <span class="message">
            {printable(event.message)}{event.count > 1 ? ` (${count(event.count)} times)` : ''}
          </span>
        </li>
      {/each}
    </ul>
  </details>
{:else if !events && !deleted}
  <p class="muted">Your role does not allow listing Events.</p>
{/if}

<style>
  summary,
  li {
    padding: var(--s2) var(--s4);
  }
  summary {
    cursor: pointer;
  }
  summary strong {
    margin-right: var(--s2);
  }
  li {
    display: grid;
    grid-template-columns: 4rem 15rem 1fr;
    gap: 0 var(--s3);
    border-top: 1px solid var(--line);
    overflow-wrap: anywhere;
  }
  @media (width < 760px) {
    li {
      grid-template-columns: 4rem 1fr;
    }
    .message {
      grid-column: 1 / -1;
    }
  }
</style>
