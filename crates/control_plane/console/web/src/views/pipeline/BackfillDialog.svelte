<!-- Creates the runs of past times, after a preview of exactly that request. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { ApiError, post } from '../../api/http.ts';
  import type { Backfill, BackfillResult, Step } from '../../api/types.ts';
  import Command from '../../components/Command.svelte';
  import Dialog from '../../components/Dialog.svelte';
  import NameList from '../../components/NameList.svelte';
  import PlanTable from '../../components/PlanTable.svelte';
  import { count, inputTime, parseTime, plural, scheduledTime, zone } from '../../lib/format.ts';
  import { withParams } from '../../lib/routes.ts';
  import type { Span } from '../../lib/scale.ts';
  import { printable, sentence } from '../../lib/text.ts';
  import { clock } from '../../state/clock.svelte.ts';
  import { overlay } from '../../state/overlay.svelte.ts';
  import Advice from '../job/Advice.svelte';

  const props: { ns: string; name: string; tz: string; steps: Step[]; span?: Span; onclose: () => void } = $props();

  /** The server creates up to 5,000 Jobs one by one, and stops if the request is aborted. */
  const CREATE_TIMEOUT = 30 * 60_000;

  const { ns, name, tz, steps, span } = untrack(() => props);
  const [now, names] = [clock.now, steps.map((step) => step.name)];
  const zoneName = zone(now, tz) === 'UTC' ? 'UTC' : printable(tz);
  let chosen = $state(names);
  let first = $state(span ? inputTime(span.from, tz) : `${inputTime(now - 7 * 86_400_000, tz).slice(0, 10)}T00:00`);
  let last = $state(inputTime(Math.min(now, span?.to ?? now), tz));
  let parallel = $state(1);
  let skipSucceeded = $state(true);
  let rerun = $state(false);
  let restart = $state(false);
  let running = $state(false);
  let error = $state('');
  let previewed = $state.raw<{ request: unknown; result: BackfillResult }>();

  const request = $derived.by((): Omit<Backfill, 'dryRun'> | undefined => {
    // The fields have no seconds, so a selected range would grow to whole minutes.
    const read = (text: string, end: 'first' | 'last', exact?: number) =>
      exact !== undefined && text === inputTime(exact, tz) ? exact : parseTime(text, end, tz);
    const [from, end] = [read(first, 'first', span?.from), read(last, 'last', span && Math.min(now, span.to))];
    if (from === undefined || end === undefined) return undefined;
    // Not later than the preview, which would add times that it has not shown.
    return {
      cronJobs: names.filter((name) => chosen.includes(name)),
      from,
      to: Math.min(end, now),
      parallel,
      skipSucceeded: skipSucceeded && !rerun,
      rerun,
      restart,
    };
  });
  const preview = $derived(previewed?.request === request ? previewed?.result : undefined);
  const total = (result?: BackfillResult) => result?.steps.reduce((sum, step) => sum + step.created, 0) ?? 0;
  const rfc3339 = (time: number) => `${new Date(time).toISOString().slice(0, 19)}Z`;

  async function submit(close: () => void) {
    const [sent, dryRun] = [request, total(preview) === 0];
    if (running || !sent) return;
    [running, error] = [true, ''];
    try {
      const url = withParams('/ui/api/actions/backfill', { ns, name });
      const body: Backfill = { ...sent, dryRun };
      const result = await post<BackfillResult>(url, body, dryRun ? undefined : CREATE_TIMEOUT);
      if (dryRun) previewed = { request: sent, result };
      else {
        const warnings = result.warnings
          .filter((text) => !preview?.warnings.includes(text))
          .map((text) => `Warning: ${text}`);
        overlay.toast = {
          text: [
            `Created ${plural(total(result), 'Job')}${result.name ? ` for ${result.name}` : ''}.`,
            ...warnings,
          ].join(' '),
          warns: warnings.length > 0,
        };
        close();
      }
    } catch (thrown) {
      const { message, outcome } = ApiError.from(thrown);
      [error, previewed] = [dryRun ? message : outcome, undefined];
    }
    running = false;
  }
</script>

<Dialog title="Backfill past times" onclose={props.onclose} onsubmit={submit}>
  <p>
    Creates a Job for each scheduled time in the range. {rerun
      ? 'The runs that depend on them run again too.'
      : 'A time whose Job still exists is left alone.'}
  </p>
  <div class="cluster range">
    <label>
      From ({zoneName})<input class="field" type="datetime-local" required data-default bind:value={first} />
    </label>
    <label>To ({zoneName}), inclusive<input class="field" type="datetime-local" required bind:value={last} /></label>
    <label>In parallel<input class="field" type="number" min="1" max="1000" required bind:value={parallel} /></label>
  </div>
  {#if names.length > 1}
    <fieldset class="cluster">
      <legend>Steps</legend>
      {#each names as name (name)}<label class="cluster">
          <input type="checkbox" value={name} bind:group={chosen} />{name}
        </label>{/each}
    </fieldset>
  {/if}
  <label class="cluster">
    <input type="checkbox" bind:checked={rerun} />Rerun the times that have already run, with the current templates
  </label>
  {#if !rerun}<label class="cluster">
      <input type="checkbox" bind:checked={skipSucceeded} />Skip the times that have succeeded
    </label>{/if}
  {#if preview?.resumed || restart}<label class="cluster">
      <input type="checkbox" bind:checked={restart} />Start over, instead of resuming
    </label>{/if}
  <div class="stack" role="status">
    {#if preview}
      {#if preview.resumed}<p class="callout" data-tone="busy">
          This resumes <strong>{printable(preview.name ?? '')}</strong>, which has not succeeded yet.
        </p>{/if}
      <table class="card">
        <caption class="hidden">Preview</caption>
        <thead><tr><th>Step</th><th>Will run</th><th>Left alone</th></tr></thead>
        <tbody>
          {#each preview.steps as { name, times, created, existing, skipped, failed } (name)}
            <tr class="number">
              <td>{name}</td>
              <td>
                {#if created > 0}<strong>{count(created)}:</strong>
                  {times.map((time) => scheduledTime(time, tz)).join(', ')}{created > times.length
                    ? ', …'
                    : ''}{:else}Nothing{/if}
              </td>
              <td>
                {[skipped && `${count(skipped)} succeeded`, existing && `${count(existing)} with a Job`]
                  .filter(Boolean)
                  .join(', ')}
                {#if failed}<p class="toned" data-tone="bad">
                    {count(failed)} failed or blocked: retry in the grid
                  </p>{/if}
              </td>
            </tr>
          {/each}
        </tbody>
      </table>
      {#if preview.plan.length > 0}<PlanTable plan={preview.plan} {tz} />
      {:else if preview.repeated.length > 0}<p class="caption">
          New attempts{preview.repeated.length >= 200 ? ' (the first 200)' : ''}
        </p>
        <NameList label="New attempts" names={preview.repeated} />{/if}
      {#each preview.warnings as warning, index (index)}<p class="callout" data-tone="warn">
          <Advice text={warning} />
        </p>{/each}
      {#if total(preview) === 0}<p>There is nothing to create in this range.</p>{/if}
    {/if}
  </div>
  {#if request?.cronJobs.length}
    <div class="stack">
      <p class="caption">From a terminal</p>
      <Command
        text="raftsman cron backfill {request.cronJobs.join(' ')} -n {ns} --from {rfc3339(request.from)} --to {rfc3339(
          request.to,
        )} --parallel {parallel}{rerun ? ' --rerun' : skipSucceeded ? ' --skip-succeeded' : ''}{restart
          ? ' --restart'
          : ''}"
      />
    </div>
  {/if}
  {#if error}<p
      class="callout"
      role="alert"
      data-tone="bad"
      {@attach (alert) => alert.scrollIntoView({ block: 'nearest' })}
    >
      {sentence(printable(error))}
    </p>{/if}
  {#snippet footer(close)}
    <button type="button" class="button" onclick={close}>Close</button>
    <button class="button primary" aria-disabled={running}>
      {total(preview) ? `Create ${plural(total(preview), 'Job')}` : 'Preview'}
    </button>
  {/snippet}
</Dialog>

<style>
  .range input {
    display: block;
  }
  [type='number'] {
    width: 5rem;
  }
  fieldset {
    max-height: 8rem;
    column-gap: var(--s4);
    overflow-y: auto;
  }
  [role='status']:not(:has(*)) {
    margin-top: calc(-1 * var(--s4));
  }
  table {
    border-spacing: 0;
  }
  th,
  td {
    padding: var(--s1) var(--s2);
    overflow-wrap: normal;
  }
  th {
    color: var(--muted);
    font-size: var(--text-s);
    font-weight: 500;
  }
  th {
    text-align: left;
  }
  td {
    vertical-align: top;
    border-top: 1px solid var(--line);
  }
</style>
