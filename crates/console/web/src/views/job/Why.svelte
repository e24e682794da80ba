<!-- Why the Job waits or failed, and what to do next. Failures are grouped, with their last log lines. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { ApiError, json } from '../../api/http.ts';
  import type { Explanation, JobPage } from '../../api/types.ts';
  import AnsiText from '../../components/AnsiText.svelte';
  import { plural } from '../../lib/format.ts';
  import { jobHref, withParams } from '../../lib/routes.ts';
  import { STATES } from '../../lib/states.ts';
  import { printable, sentence, shortPodName } from '../../lib/text.ts';
  import Advice from './Advice.svelte';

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
  <section class="card" data-tone={why ? STATES[job.state].tone : 'plain'} aria-label="Why">
    <div class="lead stack">
      <h2>{why ? sentence(printable(why)) : `${plural(job.failed, 'Pod')} failed along the way`}</h2>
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
    {#each failures as failure, index (index)}
      {#if failure.lines.length > 0 || failures.length > 1 || !why}
        <div class="failure stack">
          <div class="cluster spread">
            <strong>
              {failure.summary === why || (why && failures.length === 1)
                ? 'Last log lines'
                : sentence(printable(failure.summary))}
            </strong>
            {#if page.mayReadLogs && failure.pod}
              <a href={jobHref(job, 'logs', { pod: failure.pod })}>
                Open the logs of Pod {shortPodName(failure.pod, job.name)}
              </a>
            {/if}
          </div>
          {#if failure.lines.length > 0}
            <div class="lines">
              {#each failure.lines as text, number (number)}<pre><AnsiText {text} /></pre>{/each}
            </div>{/if}
          {#if failure.nextStep && failure.nextStep !== nextStep}<p><Advice text={failure.nextStep} /></p>{/if}
        </div>{/if}{/each}
  </section>
{/if}

<style>
  section {
    overflow: clip;
    border-left: 4px solid var(--fill);
    overflow-wrap: anywhere;
  }
  .lead,
  .failure {
    padding: var(--s3) var(--s4);
  }
  .lead {
    gap: var(--s1);
    background: var(--tint);
  }
  .failure {
    gap: 6px;
    padding-block: var(--s2) var(--s3);
    border-top: 1px solid var(--line);
  }
  .lines {
    padding: var(--s2) var(--s3);
    border-radius: var(--radius);
    background: var(--sunken);
  }
  pre {
    white-space: pre-wrap;
  }
  @media (width < 760px) {
    h2 {
      font-size: 0.875rem;
    }
    .lead,
    .failure {
      padding: var(--s3);
    }
  }
</style>
