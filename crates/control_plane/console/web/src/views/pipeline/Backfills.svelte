<!-- The latest backfills and reruns of a pipeline. Those that have ended share one line until it is opened. -->
<script lang="ts">
  import type { BackfillRow, Pipeline } from '../../api/types.ts';
  import { count, plural, scheduledTime } from '../../lib/format.ts';
  import { printable } from '../../lib/text.ts';
  import CancelBackfillDialog from './CancelBackfillDialog.svelte';

  const { ns, pipeline, tz }: { ns: string; pipeline: Pipeline; tz: string } = $props();

  const running = $derived(pipeline.backfills.filter(({ state }) => state === 'Running'));
  const ended = $derived(pipeline.backfills.filter(({ state }) => state !== 'Running'));
  const endings = $derived(
    ['Failed', 'Cancelled', 'Interrupted'].flatMap((word) => {
      const number = ended.filter(({ state }) => state === word).length;
      return number > 0 ? `${number} ${word.toLowerCase()}` : [];
    }),
  );
  let cancelling = $state<string>();

  function range({ from, to }: BackfillRow): string {
    return [...new Set([from, to])].flatMap((time) => (time === undefined ? [] : scheduledTime(time, tz))).join(' to ');
  }
</script>

{#snippet list(label: string, backfills: BackfillRow[])}
  <ul class="card" aria-label={label}>
    {#each backfills as backfill (backfill.name)}
      {const name = $derived(printable(backfill.name))}
      <li class="cluster">
        <strong>{name}</strong>
        <span class="tag">{backfill.state}</span>
        <span class="muted">{range(backfill)}</span>
        <progress aria-label="Progress of {name}" max={backfill.total} value={backfill.done}></progress>
        <span class="number">
          {[
            `${count(backfill.done)} of ${count(backfill.total)} done`,
            ...(['running', 'failed', 'cancelled'] as const)
              .filter((word) => backfill[word] > 0)
              .map((word) => `${count(backfill[word])} ${word}`),
          ].join(', ')}
        </span>
        {#if backfill.state === 'Running'}
          <button
            class="button small"
            aria-label="Cancel {name}"
            disabled={!pipeline.mayCancel}
            title={pipeline.mayCancel ? undefined : 'Your role does not allow this'}
            onclick={() => (cancelling = backfill.name)}
          >
            Cancel
          </button>
        {/if}
      </li>
    {/each}
  </ul>
{/snippet}

{#if running.length > 0}{@render list('Running backfills', running)}{/if}
{#if ended.length > 0}
  <details>
    <summary class="muted">{[`${plural(ended.length, 'backfill')} ended`, ...endings].join(', ')}</summary>
    {@render list('Ended backfills', ended)}
  </details>
{/if}
{#if cancelling}<CancelBackfillDialog {ns} name={cancelling} onclose={() => (cancelling = undefined)} />{/if}

<style>
  li {
    padding: var(--s1) var(--s3);
    column-gap: var(--s3);
    overflow-wrap: anywhere;
  }
  li + li {
    border-top: 1px solid var(--line);
  }
  progress {
    width: 8rem;
    accent-color: var(--accent);
  }
  button {
    margin-left: auto;
  }
  summary {
    width: fit-content;
    min-height: 24px;
    cursor: pointer;
  }
</style>
