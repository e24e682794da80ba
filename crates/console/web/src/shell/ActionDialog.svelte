<!-- Confirms an action: what it does, what it hits, and the commands that do the same. Then carries it out. -->
<script lang="ts">
  import { ApiError, json } from '../api/http.ts';
  import type { ActionResult } from '../api/types.ts';
  import Command from '../components/Command.svelte';
  import Dialog from '../components/Dialog.svelte';
  import NameList from '../components/NameList.svelte';
  import { ACTIONS, bulkCommand, commands, type Target } from '../lib/actions.ts';
  import { plural } from '../lib/format.ts';
  import { jobHref, withParams } from '../lib/routes.ts';
  import { printable } from '../lib/text.ts';
  import { overlay, type Proposal } from '../state/overlay.svelte.ts';
  import { router } from '../state/router.svelte.ts';

  const { proposal }: { proposal: Proposal } = $props();

  const { action, targets } = $derived(proposal);
  const { label, noun, effect: consequence, danger } = $derived(ACTIONS[action]);
  const single = $derived(targets.length === 1 ? targets[0] : undefined);
  const subject = $derived(single ? `${noun} ${single.name}` : plural(targets.length, noun));
  const lines = $derived(single ? commands(action, single) : [bulkCommand(action, targets)]);
  const fullName = (target: Target) => (target.ns ? `${target.ns}/${target.name}` : target.name);

  let running = $state(false);
  let done = $state(0);
  let failures = $state<string[]>([]);
  let closed = false;

  async function apply(action: Proposal['action'], target: Target): Promise<ActionResult | undefined> {
    const { ns, name, uid } = target;
    try {
      return await json(withParams(`/ui/api/actions/${action}`, { ns, name, uid }), { method: 'POST' });
    } catch (thrown) {
      const { code, message } = ApiError.from(thrown);
      const doubt = code === 0 || code >= 500 ? ' It may have been carried out: check before you repeat it.' : '';
      failures.push(`${fullName(target)}: ${message}${doubt}`);
      return undefined;
    }
  }

  async function confirm(close: () => void) {
    if (running) return;
    // The dialog may be closed meanwhile, which ends a bulk action after its current request.
    const { action, targets } = proposal;
    const nouns = plural(targets.length, noun);
    [running, done, failures] = [true, 0, []];
    let result;
    for (const target of targets) {
      if (closed) break;
      result = await apply(action, target);
      if (result) done++;
    }
    running = false;
    if (done < targets.length) {
      if (closed) overlay.toast = { text: `Done for ${done} of ${nouns}. ${failures[0] ?? ''}`, failed: true };
      return;
    }
    const job = targets.length === 1 ? result?.job : undefined;
    const opensJob = job && action === 'retry' && !closed;
    overlay.toast = {
      text: (targets.length === 1 && result?.message) || `Done for ${nouns}.`,
      link: job && !opensJob ? { href: jobHref(job), text: 'Open the Job' } : undefined,
    };
    if (!closed) close();
    if (opensJob) router.go(jobHref(job));
  }
</script>

<Dialog
  title={printable(action === 'run' ? `Run ${subject} now?` : `${label} ${subject}?`)}
  onclose={() => ([closed, overlay.proposal] = [true, undefined])}
>
  {#if single?.ns}<p class="muted">Namespace: {single.ns}</p>{/if}
  {#if action === 'retry' && single?.why}<p class="result" data-tone="warn">
      <strong>Last result:</strong>
      {printable(single.why)}
    </p>{/if}
  <p>{consequence} {proposal.note}</p>
  {#if !single}<NameList label="Affected {noun}s" names={targets.map(fullName)} />{/if}
  {#if proposal.affected?.length}<NameList label="Affected Pods" names={proposal.affected} />{/if}
  <div class="stack">
    <p class="caption">From a terminal{lines.length > 1 ? ', either of these' : ''}</p>
    {#each lines as text (text)}<Command {text} />{/each}
  </div>
  {#if failures.length > 0}
    <div class="stack" role="alert" data-tone="bad">
      <strong class="toned">{single ? 'The request failed' : `${failures.length} failed, ${done} done`}</strong>
      <NameList label="Errors" names={failures} />
    </div>
  {/if}
  {#snippet footer(close)}
    {#if running && !single}<span class="muted number">{done + failures.length} of {targets.length}</span>{/if}
    <button class="button" onclick={close}>{running && !single ? 'Stop' : 'Close'}</button>
    {#if single || running || failures.length === 0}
      <button
        class={['button primary', { danger }]}
        data-default
        aria-disabled={running}
        onclick={() => confirm(close)}
      >
        {single ? (action === 'cancel' ? 'Cancel Job' : label) : `${label} ${subject}`}
      </button>
    {/if}
  {/snippet}
</Dialog>

<style>
  .result {
    padding: var(--s2) var(--s3);
    border-left: 3px solid var(--fill);
    background: var(--tint);
  }
</style>
