<!-- Why the Job waits or failed, and what to do next. Failures are grouped, with their last log lines. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { ApiError, json } from '../../api/http.ts';
  import type { Explanation, JobPage } from '../../api/types.ts';

  import { plural } from '../../lib/format.ts';
  import { jobHref, listHref, queueHref, withParams } from '../../lib/routes.ts';
  import { isQueued, STATES } from '../../lib/states.ts';
  import { printable, sentence } from '../../lib/text.ts';
  import { session } from '../../state/session.svelte.ts';
  import Advice from './Advice.svelte';
  import Failure from './Failure.svelte';

  const { page }: { page: JobPage } = $props();

  const job = $derived(page.job);
  // Explaining reads logs, so it is repeated only when the failures change, and every few seconds at most.
  const revision = $derived(job.failed > 0 || job.why ? `${job.state} ${job.failed} ${job.why}` : '');
  let explained = $state.raw<{ revision: string; explanation?: Explanation; error?: string }>();
  let resting = $state(false);
  const explanation = $derived(explained?.explanation);
  const current = $derived(explained?.revision === revision ? explanation : undefined);
  const why = $derived(current?.why || job.why);
  const nextStep = $derived(current?.nextStep || page.nextStep);
  const failures = $derived(explanation?.failures ?? []);

  const notice = $derived(explained?.error ? `No log lines: ${explained.error}` : explanation?.notice);

  const title = $derived.by(() => {
    if (!why) return `${plural(job.failed, 'Pod')} failed along the way`;
    // The line names only the commonest of several causes, which are all listed below it.
    const [first, second] = failures;
    if (first && second && why.startsWith(first.summary)) {
      const pods = failures.reduce((sum, failure) => sum + failure.pods, 0);
      return `${plural(pods, 'Pod')} failed, with ${failures.length} different causes`;
    }
    return sentence(printable(why));
  });

  async function explain(revision: string) {
    resting = true;
    try {
      const url = withParams('/ui/api/explain', { ns: job.ns, name: job.name, uid: job.uid });
      explained = { revision, explanation: await json<Explanation>(url) };
    } catch (thrown) {
      const error = ApiError.from(thrown);
      explained = { revision: error.transient ? '' : revision, error: error.message };
    }
    setTimeout(() => (resting = false), 3000);
  }

  $effect(() => {
    if (revision && revision !== explained?.revision && !resting) void untrack(() => explain(revision));
  });
</script>

{#if why || failures.length > 0}
  <section class="card" data-tone={why && !isQueued(job) ? STATES[job.state].tone : 'plain'} aria-label="Why">
    <div class="lead">
      <h2>{title}</h2>
    </div>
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
        {#if job.reason === 'Unschedulable' && session.me?.nodes}<a class="button small" href={listHref('nodes')}>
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
