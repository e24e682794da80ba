<script lang="ts">
  import { save } from '../../api/http.ts';
  import type { UsageFiles } from '../../api/types.ts';
  import type { Hours, UsageReport } from '../../api/usage.ts';
  import NamespaceSelect from '../../components/NamespaceSelect.svelte';
  import Notice from '../../components/Notice.svelte';
  import PageHeading from '../../components/PageHeading.svelte';
  import ParamInput from '../../components/ParamInput.svelte';
  import ParamSelect from '../../components/ParamSelect.svelte';
  import Unavailable from '../../components/Unavailable.svelte';
  import { count } from '../../lib/format.ts';
  import { withParams } from '../../lib/routes.ts';
  import { printable } from '../../lib/text.ts';
  import { Once } from '../../state/feed.svelte.ts';
  import { router } from '../../state/router.svelte.ts';

  const ROWS = 1000;
  const GROUPS = { user: 'User', namespace: 'Namespace', queue: 'Queue', day: 'Day' };
  const AMOUNTS = [
    ['podHours', 'Pod-hours'],
    ['cpuHours', 'CPU-hours'],
    ['memoryGiBHours', 'Memory GiB-hours'],
    ['gpuHours', 'GPU-hours'],
  ] as const;

  const files = new Once<UsageFiles>(() => withParams('/ui/api/usage', router.params('ns', 'start', 'end', 'by')));
  const report = $derived(files.value && (JSON.parse(files.value.json) as UsageReport));
</script>

{#snippet amounts(row: Hours)}
  {#each AMOUNTS as [name] (name)}
    <td class="number">{row[name] > 0 && row[name] < 0.001 ? '<0.001' : row[name].toFixed(3)}</td>
  {/each}
{/snippet}

<PageHeading title="Usage" about="Requested resources × time on a node">
  <NamespaceSelect />
  <ParamSelect
    param="by"
    label="Group by"
    options={[['', 'By namespace, queue, user'], ...Object.keys(GROUPS).map((name) => [name, `By ${name}`] as const)]}
  />
</PageHeading>
<div class="cluster">
  <ParamInput param="start" label="From" type="date" />
  <ParamInput param="end" label="to" type="date" />
</div>
{#if !report}
  <Unavailable feed={files} what="the usage" />
{:else}
  <div class="cluster spread">
    <p class="muted">{report.from} to {report.to}, UTC</p>
    <div class="cluster">
      {#each Object.entries(files.value ?? {}) as [format, text] (format)}
        <button class="button" onclick={() => save(new Blob([text]), `usage-${report.from}-${report.to}.${format}`)}>
          Download {format.toUpperCase()}
        </button>
      {/each}
    </div>
  </div>
  {#if report.items.length === 0}
    <Notice title="No usage on these days">Recording takes up to a minute.</Notice>
  {:else}
    <!-- svelte-ignore a11y_no_noninteractive_tabindex -->
    <section class="card" aria-label="Usage" tabindex="0">
      <table>
        <thead>
          <tr class="muted">
            {#each report.groupBy as group (group)}<th>{GROUPS[group]}</th>{/each}
            {#each AMOUNTS as [name, title] (name)}<th class="number">{title}</th>{/each}
          </tr>
        </thead>
        <tbody>
          {#each report.items.slice(0, ROWS) as row (row)}
            <tr>
              {#each report.groupBy as group (group)}<td>{printable(row[group] || '<none>')}</td>{/each}
              {@render amounts(row)}
            </tr>
          {/each}
        </tbody>
        <tfoot>
          <tr><th scope="row" colspan={report.groupBy.length}>Total</th>{@render amounts(report.total)}</tr>
        </tfoot>
      </table>
    </section>
    {#if report.items.length > ROWS}
      <p class="muted">
        The first {count(ROWS)} of {count(report.items.length)} rows. The total and the downloads cover all.
      </p>
    {/if}
  {/if}
{/if}

<style>
  section {
    padding: 0;
    overflow-x: auto;
  }
  table {
    width: 100%;
    border-collapse: collapse;
    white-space: nowrap;
  }
  th,
  td {
    padding: var(--s2) var(--s3);
    text-align: left;
  }
  .number {
    text-align: right;
  }
  tbody tr {
    border-block: 1px solid var(--line);
  }
</style>
