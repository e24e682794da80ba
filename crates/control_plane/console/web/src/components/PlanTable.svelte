<!-- The new attempts that a dry run has planned. A column without values is left out. -->
<script lang="ts">
  import { scheduledTime } from '../lib/format.ts';
  import { PLAN_ROWS_MAX, type ZonedPlanRow } from '../lib/repair.ts';
  import { printable } from '../lib/text.ts';

  const { plan, tz }: { plan: ZonedPlanRow[]; tz?: string } = $props();

  const COLUMNS: Record<string, (row: ZonedPlanRow) => string | undefined> = {
    Job: (row) => row.job,
    Scheduled: (row) => (row.scheduled === undefined ? undefined : scheduledTime(row.scheduled, row.zone ?? tz)),
    Code: (row) => row.code,
    Inputs: (row) => row.inputs,
    Keeps: (row) => row.kept,
    Replaces: (row) => row.replaces,
  };
  const rows = $derived(plan.slice(0, PLAN_ROWS_MAX));
  const columns = $derived(Object.entries(COLUMNS).filter(([, text]) => rows.some(text)));
</script>

<!-- svelte-ignore a11y_no_noninteractive_tabindex (it scrolls, so the keyboard must reach it) -->
<div class="card" role="region" aria-label="Plan" tabindex="0">
  <table>
    <thead>
      <tr>
        {#each columns as [title] (title)}<th>{title}</th>{/each}
      </tr>
    </thead>
    <tbody>
      {#each rows as row, index (index)}
        <tr>
          {#each columns as [title, text] (title)}<td>{printable(text(row) ?? '')}</td>{/each}
        </tr>
      {/each}
    </tbody>
  </table>
</div>
{#if plan.length >= PLAN_ROWS_MAX}<p class="caption">
    These are the first {PLAN_ROWS_MAX} Jobs. There may be more.
  </p>{/if}

<style>
  div {
    max-height: 12rem;
    overflow: auto;
  }
  table {
    width: 100%;
    border-spacing: 0;
    font-size: var(--text-s);
  }
  th,
  td {
    padding: var(--s1) var(--s2);
    overflow-wrap: normal;
    text-align: left;
    vertical-align: top;
  }
  th {
    position: sticky;
    top: 0;
    background: var(--surface);
    color: var(--muted);
    font-weight: 500;
  }
  td {
    border-top: 1px solid var(--line);
  }
  td:first-child {
    white-space: nowrap;
  }
</style>
