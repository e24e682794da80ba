<!-- A row for each task of a Job, with its parameters, figures and outputs. The server sorts and filters. -->
<script lang="ts">
  import type { JobPage, TaskRow, TasksWindow } from '../../api/types.ts';
  import Command from '../../components/Command.svelte';
  import Deferred from '../../components/Deferred.svelte';
  import Notice from '../../components/Notice.svelte';
  import SearchBox from '../../components/SearchBox.svelte';
  import StateFilter from '../../components/StateFilter.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import Unavailable from '../../components/Unavailable.svelte';
  import VirtualTable from '../../components/VirtualTable.svelte';
  import { bytes, count, plural } from '../../lib/format.ts';
  import { jobHref } from '../../lib/routes.ts';
  import { printable, sentence, shellWord } from '../../lib/text.ts';
  import { FIRST_RANGE } from '../../lib/window.ts';
  import { Live } from '../../state/feed.svelte.ts';
  import { router } from '../../state/router.svelte.ts';
  import { narrow } from '../../state/screen.ts';
  import { fitting, gridTemplate, textColumns, type Column } from './columns.ts';

  const { page }: { page: JobPage } = $props();

  const STATES = ['failed', 'unfinished', 'running', 'waiting', 'succeeded', 'skipped', 'unknown'] as const;

  const { ns, name, uid } = $derived(page.job);
  let range = $state.raw(FIRST_RANGE);
  const live = new Live<TasksWindow>(
    'tasks',
    () => ({ ns, name, uid, ...router.params('state', 'q', 'sort', 'x', 'y') }),
    () => ({ ...range }),
  );
  const tasks = $derived(live.value);
  const isReading = $derived(tasks?.scanned !== undefined);
  const sort = $derived(router.param('sort') || 'index');
  const isPlotted = $derived(Boolean(router.param('x') && router.param('y')));
  const opened = $derived(router.param('task'));

  let width = $state(innerWidth);
  const all = $derived(tasks ? textColumns(tasks) : []);
  const columns = $derived(fitting(all, width, sort.replace(/^-/, ''), tasks?.hasResults ?? false));
  const template = $derived(gridTemplate(columns, tasks?.hasResults ?? false));

  function togglePlot() {
    const x = tasks?.parameters[0] === undefined ? 'index' : `parameter.${tasks.parameters[0]}`;
    const y = tasks?.outputs[0] === undefined ? 'duration' : `output.${tasks.outputs[0]}`;
    router.replace(isPlotted ? { x: undefined, y: undefined } : { x, y });
  }
</script>

{#snippet heading({ key, title, isNumeric }: Pick<Column, 'key' | 'title' | 'isNumeric'>)}
  {const order = $derived(sort === key ? 'ascending' : sort === `-${key}` ? 'descending' : undefined)}
  <div role="columnheader" aria-sort={order} class={{ end: isNumeric }}>
    <button
      class={['sort clip', { order }]}
      title="Sort by {printable(title)}"
      onclick={() => router.replace({ sort: order === 'ascending' ? `-${key}` : key })}
    >
      {printable(title) || '""'}{#if order}<span aria-hidden="true">{order === 'ascending' ? ' ↑' : ' ↓'}</span>{/if}
    </button>
  </div>
{/snippet}

<section class="stack" aria-labelledby="tasks" style:--columns={template} bind:clientWidth={width}>
  <div class="cluster">
    <h2 id="tasks">Tasks</h2>
    <a class="pods" href={jobHref(page.job, 'overview', { view: 'pods' })}>Show Pods</a>
    <StateFilter states={STATES} counts={isReading ? undefined : tasks?.counts} look="chips" />
    <SearchBox label="Filter tasks" placeholder="Filter: LR=0.1, node=n1" />
    <button class="button" aria-pressed={isPlotted} disabled={!tasks} onclick={togglePlot}>Plot</button>
  </div>
  {#if !tasks}
    <Unavailable feed={live} what="the tasks" />
  {:else}
    {#each tasks.warnings as warning (warning)}<p class="muted">{sentence(printable(warning))}.</p>{/each}
    {#if isPlotted}
      <Deferred module={import('./TaskPlot.svelte')}>
        {#snippet children({ default: TaskPlot })}<TaskPlot {tasks} busy={live.busy || isReading} />{/snippet}
      </Deferred>
    {/if}
    {#if isReading}
      <div role="status">
        <Notice title="Reading all tasks: {count(tasks.scanned)} of {count(page.job.completions)}" />
      </div>
    {:else if tasks.total === 0}
      <Notice title="No tasks match these filters" />
    {:else}
      {#if columns.length < all.length}
        <p class="muted">
          {plural(all.length - columns.length, 'more column')} would not fit. Open a task to see all its values.
        </p>
      {/if}
      <VirtualTable
        label="Tasks"
        page={tasks}
        filters={live.filters}
        bind:range
        key={(task) => String(task.index)}
        heights={{ wide: 2, narrow: 2.5 }}
      >
        {#snippet head()}
          {@render heading({ key: 'index', title: 'Index', isNumeric: false })}
          {@render heading({ key: 'state', title: 'State', isNumeric: false })}
          {#each columns as column (column.key)}{@render heading(column)}{/each}
          {#if tasks.hasResults}<div role="columnheader" class="end">Results</div>{/if}
        {/snippet}
        {#snippet cells(task: TaskRow)}
          {const open = () => router.replace({ task: task.index })}
          <div role="cell">
            <button class="open name number" aria-label="Task {task.index}" aria-keyshortcuts="o" onclick={open}>
              {task.index}
            </button>
          </div>
          <div role="cell"><StateLabel state={task.state} /></div>
          {#each columns as column (column.key)}
            {const text = $derived(printable(column.text(task)))}
            <div role="cell" class={['clip number', { end: column.isNumeric, muted: !column.isOwn }]} title={text}>
              {text}
            </div>
          {/each}
          {#if tasks.hasResults}
            <div role="cell" class="end">
              {#if task.result}
                <button class="button small quiet" onclick={open}>
                  <span class="hidden">Results of task {task.index}:</span>
                  {task.result.partial ? 'Partial' : bytes(task.result.bytes)}
                </button>
              {:else if task.state === 'succeeded'}<span class="muted">Expired</span>{/if}
            </div>
          {/if}
        {/snippet}
      </VirtualTable>
    {/if}
    {#if !narrow.current}
      <Command text="raftsman job tasks {shellWord(name)} -n {shellWord(ns)} --uid {uid} -o csv" />
      {#if tasks.hasResults}
        <Command text="raftsman job download {shellWord(name)} -n {shellWord(ns)} --uid {uid}" />
      {/if}
    {/if}
  {/if}
</section>
{#if opened}
  <Deferred module={import('./TaskDialog.svelte')}>
    {#snippet children({ default: TaskDialog })}
      {#key opened}<TaskDialog {page} index={opened} onclose={() => router.replace({ task: undefined })} />{/key}
    {/snippet}
  </Deferred>
{/if}

<style>
  p {
    overflow-wrap: anywhere;
  }
  section :global(.table .row) {
    column-gap: var(--s3);
  }
  .pods {
    margin: 0 auto 0 var(--s2);
  }
  .sort,
  .open {
    max-width: 100%;
    min-height: 1.5rem;
    padding: 0;
    border: 0;
    background: none;
    vertical-align: middle;
    cursor: pointer;
  }
  .sort:hover,
  .order {
    color: var(--text);
  }
  .open {
    min-width: 2rem;
    color: var(--accent);
    text-align: left;
  }
  /* Other tables label their cells on a narrow screen. This one needs its headings, to sort. */
  section :global(.table .head) {
    position: sticky;
    width: auto;
    height: auto;
    clip-path: none;
  }
</style>
