<!-- Why the Job waits or failed, and what to do next. Failures are grouped, with their last log lines. -->
<script lang="ts">
  import type { JobPage } from '../../api/types.ts';
  import RootCause from '../../components/RootCause.svelte';
  import { plural } from '../../lib/format.ts';
  import { jobHref, listHref, queueHref } from '../../lib/routes.ts';
  import { isQueued, STATES } from '../../lib/states.ts';
  import { printable, sentence } from '../../lib/text.ts';
  import type { explain } from '../../state/explanation.svelte.ts';
  import { overlay } from '../../state/overlay.svelte.ts';
  import { session } from '../../state/session.svelte.ts';
  import Advice from './Advice.svelte';
  import Failure from './Failure.svelte';

  const { page, explained }: { page: JobPage; explained: ReturnType<typeof explain> } = $props();

  const job = $derived(page.job);
  const current = $derived(explained.isCurrent ? explained.value : undefined);
  const why = $derived(current?.why || job.why);
  const nextStep = $derived(current?.nextStep || page.nextStep);
  const failures = $derived(explained.value?.failures ?? []);
  const notes = $derived(explained.value?.notes ?? []);
  const notice = $derived(explained.error ? `No log lines: ${explained.error}` : explained.value?.notice);
  const title = $derived(
    why ? sentence(printable(why)) : `${job.failed ? `${plural(job.failed, 'Pod')} failed` : 'Problems'} along the way`,
  );
</script>

{#if why || failures.length > 0 || notes.length > 0}
  <section class="card" data-tone={why && !isQueued(job) ? STATES[job.state].tone : 'plain'} aria-label="Why">
    <div class="lead">
      <h2>{title}</h2>
    </div>
    {#if job.rootCause}<div class="next">
        <RootCause ns={job.ns} root={why.includes(job.rootCause.why) ? { ...job.rootCause, why: '' } : job.rootCause} />
      </div>{/if}
    {#each failures as failure, index (index)}
      {#if failure.lines.length > 0 || failures.length > 1 || !why}
        <Failure
          {failure}
          {job}
          open={index === 0}
          alone={failures.length === 1 && why !== ''}
          {nextStep}
          linked={page.mayReadLogs}
        />
      {/if}{/each}
    {#each notes as note, index (index)}<p class="next">{sentence(printable(note))}</p>{/each}
    {#if job.retriedAs || nextStep || notice}<div class="next">
        <div class="stack">
          {#if job.retriedAs}
            <p>
              <strong>Retried</strong> as <a href={jobHref({ ...job, ...job.retriedAs })}>{job.retriedAs.name}</a>:
              {STATES[job.retriedAs.state].word.toLowerCase()}.
            </p>
          {:else if nextStep}
            <p>
              <strong>Next step:</strong>
              <Advice text={nextStep} />
            </p>
          {/if}
          {#if notice}<p class="muted">{sentence(printable(notice))}</p>{/if}
        </div>
        {#if job.reason === 'OOMKilled' && job.actions.retry}<button
            class="button small"
            onclick={() => (overlay.proposal = { action: 'retry', targets: [job] })}
          >
            Retry with more memory…
          </button>
        {:else if job.reason === 'Unschedulable' && session.me?.nodes}<a class="button small" href={listHref('nodes')}>
            View nodes
          </a>
        {:else if job.reason === 'WaitingForDependencies'}<a class="button small" href={jobHref(job, 'graph')}>
            View graph
          </a>
        {:else if job.queue?.position && job.queue.clusterQueue && session.me?.queues}
          <a class="button small" href={queueHref(job.queue.clusterQueue)}>View queue</a>
        {/if}
      </div>{/if}
  </section>
{/if}

<style>
  section {
    overflow: clip;
    border-left: 4px solid var(--fill);
    overflow-wrap: anywhere;
  }
  .lead,
  .next {
    padding: var(--s2) var(--s4);
  }
  .lead {
    background: var(--tint);
  }
  .next {
    display: flex;
    align-items: start;
    justify-content: space-between;
    gap: var(--s2) var(--s4);
    border-top: 1px solid var(--line);
  }
  @media (width < 760px) {
    h2 {
      font-size: 0.875rem;
    }
    .lead,
    .next {
      flex-direction: column;
      padding-inline: var(--s3);
    }
  }
</style>
