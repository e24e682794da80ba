<!-- Cancels the unfinished Jobs of a backfill or rerun, after a confirmation. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { ApiError, post } from '../../api/http.ts';
  import type { ActionResult } from '../../api/types.ts';
  import Command from '../../components/Command.svelte';
  import Dialog from '../../components/Dialog.svelte';
  import { withParams } from '../../lib/routes.ts';
  import { printable, sentence, shellWord } from '../../lib/text.ts';
  import { overlay } from '../../state/overlay.svelte.ts';

  const props: { ns: string; name: string; onclose: () => void } = $props();

  /** The server cancels thousands of Jobs one by one, and stops if the request is aborted. */
  const CANCEL_TIMEOUT = 30 * 60_000;

  const { ns, name, onclose } = untrack(() => props);
  let running = $state(false);
  let error = $state('');
  let closed = false;

  async function submit(close: () => void) {
    if (running) return;
    running = true;
    error = '';
    try {
      const url = withParams('/ui/api/actions/cancelBackfill', { ns, name });
      const { message, warnings = [] } = await post<ActionResult>(url, undefined, CANCEL_TIMEOUT);
      overlay.toast = {
        text: [message, ...warnings.map((text) => `Warning: ${text}.`)].join(' '),
        warns: warnings.length > 0,
      };
      if (!closed) close();
    } catch (thrown) {
      error = ApiError.from(thrown).outcome;
      if (closed) overlay.toast = { text: error, failed: true };
    }
    running = false;
  }
</script>

<Dialog
  title="Cancel backfill {printable(name)}?"
  onclose={() => {
    closed = true;
    onclose();
  }}
  onsubmit={submit}
>
  <p>
    Running Jobs are stopped, and their failure handlers run. Where a rerun has not started, the earlier results stand.
    To resume it, repeat the backfill with the same steps and range.
  </p>
  <div class="stack">
    <p class="caption">From a terminal</p>
    <Command text="raftsman cron cancel {shellWord(name)} -n {shellWord(ns)}" />
  </div>
  {#if error}<p class="callout" role="alert" data-tone="bad">{sentence(printable(error))}</p>{/if}
  {#snippet footer(close)}
    <button type="button" class="button" onclick={close}>Close</button>
    <button class="button primary danger" data-default aria-disabled={running}>Cancel backfill</button>
  {/snippet}
</Dialog>
