<!-- Confirms an action: what it does, what it hits, and the commands that do the same. Then carries it out. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { ApiError, json, post } from '../api/http.ts';
  import type { ActionResult, JobPage } from '../api/types.ts';
  import Command from '../components/Command.svelte';
  import Dialog from '../components/Dialog.svelte';
  import NameList from '../components/NameList.svelte';
  import PlanTable from '../components/PlanTable.svelte';
  import { ACTIONS, bulkCommand, commands, rootOf, type Target } from '../lib/actions.ts';
  import { splitAttempts } from '../lib/attempts.ts';
  import { hasChanges, NO_FIELDS, readFields } from '../lib/changes.ts';
  import { count, dateTime, plural } from '../lib/format.ts';
  import { actionFor, readReason, readTasks, REASON_BYTES_MAX } from '../lib/repair.ts';
  import { jobHref, withParams } from '../lib/routes.ts';
  import { printable, sentence } from '../lib/text.ts';
  import { overlay, type Proposal } from '../state/overlay.svelte.ts';
  import { router } from '../state/router.svelte.ts';
  import Advice from '../views/job/Advice.svelte';
  import ChangeFields from './ChangeFields.svelte';
  import DrainFields from './DrainFields.svelte';
  import { latestFor, previewRetry, type Preview } from './retryPreview.ts';
  import TaskFields from './TaskFields.svelte';

  const { proposal }: { proposal: Proposal } = $props();

  const ACCEPT = {
    label: 'Accept',
    effect:
      'Counts the Job as succeeded without running it, because you have done its work by hand. The Jobs that it blocked run after it. The history shows your name and the reason.',
  };
  /** The pause in typing after which the preview follows. */
  const TYPING_PAUSE = 300;

  const { action, targets: proposed, isChain, note, affected, accepts } = untrack(() => proposal);
  const { label, noun, effect: consequence, danger } = { ...ACTIONS[action], ...(accepts && ACCEPT) };
  const chosen = proposed.length === 1 ? proposed[0] : undefined;
  const repeats = action === 'retry' || action === 'rerun';
  const takesChanges = (repeats && !accepts) || action === 'run';
  const fullName = (target: Target) => (target.ns ? `${target.ns}/${target.name}` : target.name);

  let single = $state.raw(chosen && action === 'retry' ? rootOf(chosen) : chosen);
  let fields = $state({ ...NO_FIELDS });
  let latest = $state(untrack(() => proposal.latest ?? false));
  let repeatTasks = $state('');
  let skipTasks = $state('');
  let acceptReason = $state('');
  let reason = $state('');
  let force = $state(false);
  let preview = $state.raw<Preview>();
  let running = $state(false);
  let done = $state(0);
  let failures = $state<{ target?: Target; text: string }[]>([]);
  let closed = false;

  const { changes, problem: changesProblem } = $derived(readFields(fields));
  const { repair, problem: repairProblem } = $derived(
    accepts ? readReason(acceptReason) : readTasks(repeatTasks, skipTasks),
  );
  const problem = $derived(repairProblem ?? changesProblem);
  // The plan does not depend on the reason, so it is shown before one is entered.
  const shownRepair = $derived(accepts ? { acceptReason: repair.acceptReason ?? 'REASON' } : repair);
  const subject = $derived(single ? `${noun} ${single.name}` : plural(proposed.length, noun));
  const targets = $derived(single ? [single] : proposed);
  const lines = $derived(
    single
      ? commands(action, single, changes, { ...shownRepair, latest, reason, force })
      : [bulkCommand(action, proposed, latest)],
  );

  /** Finds the latest attempt of the root cause. If that has succeeded, only the blocked Job is left to retry. */
  async function findRoot(root?: Target): Promise<void> {
    if (!root || root === chosen) return;
    const url = withParams('/ui/rows/job', { ns: root.ns, name: root.name, uid: root.uid, rows: 0, follow: false });
    const page = await json<JobPage>(url).catch(() => undefined);
    const last = page && splitAttempts(page.attempts, root.uid).attempts.at(-1);
    if (last) single = last.state === 'succeeded' ? chosen : last;
  }
  const rootFound = findRoot(untrack(() => single));

  let previews = 0;
  async function loadPreview(delay = 0): Promise<void> {
    const own = ++previews;
    preview = undefined;
    await rootFound;
    if (delay > 0) await new Promise((resolve) => setTimeout(resolve, delay));
    const isStale = () => closed || own !== previews;
    if (!repeats || isStale()) return;
    const result =
      repairProblem && !accepts
        ? { jobs: [], plan: [], warnings: [], refusals: [repairProblem] }
        : await previewRetry(action, targets, latest, shownRepair, isStale);
    if (!isStale()) preview = result;
  }
  let previewed = loadPreview();
  const notices = $derived([...(preview?.warnings ?? []), ...(preview?.refusals ?? [])]);
  const outlook = $derived.by(() => {
    if (!preview) return 'Checking what will run…';
    const number = preview.jobs.length;
    if (number === 0) return 'Nothing would run';
    return accepts
      ? `1 Job will be accepted, and ${count(number - 1)} will run again`
      : `${plural(number, 'Job')} will run again`;
  });

  async function confirm(close: () => void) {
    if (running) return;
    [done, failures] = [0, problem ? [{ text: problem }] : []];
    if (problem) return;
    running = true;
    const seen = notices;
    await previewed;
    // A confirmation does not count for warnings that arrived after it.
    if (notices.some((notice) => !seen.includes(notice))) {
      running = false;
      return;
    }
    // The dialog may be closed meanwhile, which ends a bulk action after its current request.
    const all = targets;
    const body = action === 'drain' ? { force } : reason ? { reason } : { ...changes, ...repair };
    const path = `/ui/api/actions/${actionFor(action, repair)}`;
    // A retry includes dependents, which may be in the list too.
    const [retried, warnings]: [string[], string[]] = [[], []];
    const isRetried = (job?: Target) => job && retried.includes(`${job.ns}/${job.retryOf ?? job.name}`);
    let result: ActionResult | undefined;
    for (const target of all) {
      if (closed || (isChain && failures.length > 0)) break;
      const { ns, name, uid } = target;
      try {
        if (!isRetried(target)) {
          result = await post<ActionResult>(withParams(path, { ns, name, uid }), {
            ...body,
            ...latestFor(target, latest),
          });
          warnings.push(
            ...(result.warnings ?? [])
              .filter((warning) => !seen.includes(warning))
              .map((warning) => `Warning: ${warning}`),
          );
          retried.push(...(result.retried ?? []).map((name) => `${ns}/${name}`));
        }
        done++;
      } catch (thrown) {
        failures.push({ target, text: (chosen ? '' : `${fullName(target)}: `) + ApiError.from(thrown).outcome });
      }
      done += failures.filter(({ target }) => isRetried(target)).length;
      failures = failures.filter(({ target }) => !isRetried(target));
    }
    running = false;
    const nouns = plural(all.length, noun);
    if (done < all.length) {
      if (closed) overlay.toast = { text: `Done for ${done} of ${nouns}. ${failures[0]?.text ?? ''}`, failed: true };
      return;
    }
    const job = chosen && result?.job;
    // A pipeline shows the new attempt by itself.
    const opensJob = job && action !== 'run' && !closed && router.route.view !== 'pipeline';
    const summary =
      retried.length > 0 ? `Retried ${plural(retried.length, noun)}, including dependents.` : `Done for ${nouns}.`;
    overlay.toast = {
      text: [(chosen && result?.message) || summary, ...warnings.slice(0, 3)].join(' '),
      warns: warnings.length > 0,
      link: job && !opensJob ? { href: jobHref(job), text: 'Open the Job' } : undefined,
    };
    if (!closed) close();
    if (opensJob) router.go(jobHref(job));
  }
</script>

<Dialog
  title={printable(action === 'run' ? `Run ${subject} now?` : `${label} ${subject}?`)}
  onclose={() => ([closed, overlay.proposal] = [true, undefined])}
  onsubmit={confirm}
>
  {#if single?.ns}<p class="muted">
      Namespace: {single.ns}{#if single.scheduled}. Scheduled for {dateTime(
          single.scheduled,
          single.scheduledZone,
        )}{/if}{#if single !== chosen}. This Job is the root cause that blocks {chosen?.name}.{/if}
    </p>{/if}
  {#if action === 'retry' && single?.why}
    <p class="callout" data-tone="warn"><strong>Last result:</strong> {printable(single.why)}</p>
  {/if}
  <p>
    {action === 'rerun' && repair.indexes
      ? 'Creates a new Job that repeats the given tasks. What depends on them runs again after it.'
      : consequence}
    {#if action === 'retry' && !accepts && !repeatTasks && !skipTasks && single?.succeeded && single.completions}
      <strong>
        It runs {count(single.completions - single.succeeded)} of {count(single.completions)} again, and keeps the {count(
          single.succeeded,
        )} that succeeded.
      </strong>
    {/if}
    {note}
  </p>
  {#if accepts}
    <label class="stack">
      Reason<input
        class="field"
        required
        maxlength={REASON_BYTES_MAX}
        autocomplete="off"
        data-default
        readonly={running}
        bind:value={acceptReason}
      />
    </label>
  {:else if single && repeats}
    <TaskFields
      target={single}
      isRerun={action === 'rerun'}
      disabled={running}
      bind:repeat={repeatTasks}
      bind:skip={skipTasks}
      onedit={() => (previewed = loadPreview(TYPING_PAUSE))}
    />
  {/if}
  {#if targets.some((target) => target.cron) && repeats}
    <label class="cluster">
      <input type="checkbox" disabled={running} bind:checked={latest} onchange={() => (previewed = loadPreview())} />Use
      each CronJob’s current template <code>--latest</code>
    </label>
  {/if}
  {#if repeats}
    <div class="stack" role="status">
      {#if preview && preview.refusals.length > 2}
        <div class="callout stack" data-tone="bad">
          <strong>{plural(preview.refusals.length, 'Job')} cannot run again</strong>
          <NameList label="Refusals" names={preview.refusals} />
        </div>
      {:else}
        {#each preview?.refusals ?? [] as text, index (index)}<p class="callout" data-tone="bad">
            <Advice text={sentence(text)} />
          </p>{/each}
      {/if}
      {#if preview && preview.warnings.length > 2}
        <div class="callout stack" data-tone="warn">
          <strong>{plural(preview.warnings.length, 'warning')}</strong><NameList
            label="Warnings"
            names={preview.warnings}
          />
        </div>
      {:else}
        {#each preview?.warnings ?? [] as text (text)}<p class="callout" data-tone="warn">
            <Advice text={sentence(text)} />
          </p>{/each}
      {/if}
      <p class="caption">
        {outlook}{preview?.plan.length && hasChanges(changes) ? '. Your changes below apply on top of this plan.' : ''}
      </p>
    </div>
  {/if}
  {#if preview?.plan.length}<PlanTable plan={preview.plan} />
  {:else if preview?.jobs.length}<NameList label="Jobs that run again" names={preview.jobs} />
  {:else if !single}<NameList label="Affected {noun}s" names={proposed.map(fullName)} />{/if}
  {#if action === 'cordon'}
    <label class="stack">Reason (optional)<input class="field" maxlength="256" bind:value={reason} /></label>
  {/if}
  {#if single && action === 'drain'}<DrainFields target={single} disabled={running} bind:force />{/if}
  {#if affected?.length}<NameList label="Affected Pods" names={affected} />{/if}
  {#if single && takesChanges}<ChangeFields target={single} isCron={action === 'run'} {latest} bind:fields />{/if}
  {#if single?.cron && hasChanges(changes)}
    <p class="callout" data-tone="warn">
      The next runs of {single.cron} keep the old values. To change them too:
      <code>kubectl edit cronjob {single.cron} -n {single.ns}</code>
    </p>
  {/if}
  <div class="stack">
    <p class="caption">From a terminal{lines.length > 1 ? ', either of these' : ''}</p>
    {#each lines as text, index (index)}<Command {text} />{/each}
  </div>
  {#if failures.length > 0 && single}
    <p class="callout" role="alert" data-tone="bad" {@attach (alert) => alert.scrollIntoView({ block: 'nearest' })}>
      {printable(failures[0]?.text ?? '')}
    </p>
  {:else if failures.length > 0}
    <div class="stack" role="alert" data-tone="bad">
      <strong class="toned">
        {failures.length} failed, {done} done{isChain ? '; the rest was not attempted' : ''}
      </strong>
      <NameList label="Errors" names={failures.map(({ text }) => text)} />
    </div>
  {/if}
  {#snippet footer(close)}
    {#if running && !single}<span class="muted number">{done + failures.length} of {proposed.length}</span>{/if}
    <button type="button" class="button" onclick={close}>{running && !single ? 'Stop' : 'Close'}</button>
    {#if single || running || failures.length === 0}
      <button class={['button primary', { danger }]} data-default aria-disabled={running}>
        {single
          ? action === 'cancel'
            ? 'Cancel Job'
            : label + (changes.memory ? ` with ${printable(changes.memory)}` : '')
          : `${action === 'run' ? 'Run' : label} ${subject}`}
      </button>
    {/if}
  {/snippet}
</Dialog>
