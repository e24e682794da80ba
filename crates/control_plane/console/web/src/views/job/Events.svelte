<script lang="ts">
  import type { JobEvent, JobRow } from '../../api/types.ts';
  import { count, dateTime, timeOfDay } from '../../lib/format.ts';
  import { printable, shortPodName } from '../../lib/text.ts';

  const { events, job }: { events?: JobEvent[]; job: JobRow } = $props();
</script>

<section class="stack">
  <h2>Events of the Job and its Pods</h2>
  {#if events?.length}<ul class="card">
      {#each events as event, index (index)}
        <li>
          <span class="muted"><time title={dateTime(event.time)}>{timeOfDay(event.time)}</time></span>
          <span class={{ toned: event.warning }} data-tone="warn">
            {event.warning ? 'Warning:' : ''}
            {printable(event.reason)}
          </span>
          <span class="source muted clip" title={event.pod}>
            {event.pod ? `Pod ${shortPodName(event.pod, job.name)}` : 'Job'}
          </span>
          <span class="message">
            {printable(event.message)}{event.count > 1 ? ` (${count(event.count)} times)` : ''}
          </span>
        </li>
      {/each}
    </ul>
  {:else if events || job.deleted}<p class="muted">No recent Events.</p>{:else}
    <p class="muted">Your role does not allow listing Events.</p>{/if}
</section>

<style>
  li + li {
    border-top: 1px solid var(--line);
  }
  li {
    display: grid;
    grid-template-columns: 4rem 13rem 7rem 1fr;
    gap: 0 var(--s3);
    padding: var(--s2) var(--s4);
    overflow-wrap: anywhere;
  }
  @media (width < 760px) {
    li {
      grid-template-columns: 4rem 1fr;
    }
    .source,
    .message {
      grid-column: 1 / -1;
    }
  }
</style>
