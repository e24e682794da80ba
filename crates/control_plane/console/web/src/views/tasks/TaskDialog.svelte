<!-- One task in full: its parameters, outputs, attempts and files. -->
<script lang="ts">
  import { ApiError, json } from '../../api/http.ts';
  import type { JobPage, NamedValue, ResultFiles, TaskDetails } from '../../api/types.ts';
  import Dialog from '../../components/Dialog.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import { bytes, UNKNOWN } from '../../lib/format.ts';
  import { jobHref, withParams, type Params } from '../../lib/routes.ts';
  import { printable, sentence } from '../../lib/text.ts';
  import Download from '../job/Download.svelte';
  import { figures } from './columns.ts';
  import Preview from './Preview.svelte';

  const { page, index, onclose }: { page: JobPage; index: string; onclose: () => void } = $props();

  const { ns, name, uid } = $derived(page.job);
  const url = (endpoint: string, params: Params) => withParams(`/ui/api/${endpoint}`, { ns, name, uid, ...params });
  const details = $derived(json<TaskDetails>(url('task', { indexes: index })));
  let previewed = $state<number>();
</script>

{#snippet values(title: string, all: NamedValue[])}
  {#if all.length > 0}
    <h3>{title}</h3>
    <dl>
      {#each all as { name, value } (name)}<dt class="muted">{printable(name)}</dt>
        <dd>{printable(value)}</dd>{/each}
    </dl>
  {/if}
{/snippet}

{#snippet failure(error: unknown)}
  <p class="callout" data-tone="bad" role="alert">{sentence(printable(ApiError.from(error).message))}</p>
{/snippet}

<Dialog title="Task {printable(index)}" {onclose} wide>
  {#await details}
    <p class="muted">Loading the task…</p>
  {:then task}
    <p><StateLabel state={task.state} /> {printable(task.cause)}</p>
    {@render values('Parameters', task.parameters)}
    {@render values('Outputs', task.outputs)}
    {#if task.attempts.length > 0}
      <table aria-label="Attempts">
        <thead class="caption">
          <tr>
            {#each ['Attempt', 'State', 'Node', 'Duration', 'CPU', 'Memory', 'Request'] as title (title)}
              <th>{title}</th>
            {/each}
          </tr>
        </thead>
        <tbody>
          {#each task.attempts as attempt, at (at)}
            <tr>
              <td>
                {#if page.mayReadLogs}
                  <a href={jobHref({ ns, name: attempt.job, uid: attempt.uid }, 'logs', { pod: attempt.pod })}>
                    <span class="hidden">Logs of</span>
                    {attempt.pod}
                  </a>
                {:else}{attempt.pod}{/if}
              </td>
              <td><StateLabel state={attempt.state} /> {printable(attempt.cause)}</td>
              <td>{attempt.node ?? UNKNOWN}</td>
              {#each [figures.duration, figures.cpu, figures.memory, figures.request] as figure (figure)}
                <td class="number">{figure(attempt)}</td>
              {/each}
            </tr>
          {/each}
        </tbody>
      </table>
    {/if}
    {#if task.result}
      {const result = $derived(task.result.id)}
      <div class="cluster spread">
        <h3>Results</h3>
        <Download job={page.job} id={result} file={task.result.file} />
      </div>
      {#if task.result.partial}<p class="muted">The task has not succeeded, so its files may be incomplete.</p>{/if}
      {#await json<ResultFiles>(url('files', { result })) then { files, truncated }}
        <ul class="cluster" aria-label="Files">
          {#each files as file, at (at)}
            <li>
              <button
                type="button"
                class="button small"
                aria-pressed={previewed === at}
                onclick={() => (previewed = at)}
              >
                <span class="clip">{printable(file.path)}</span>
                <span class="muted">{bytes(file.bytes)}</span>
              </button>
            </li>
          {:else}<li class="muted">No files.</li>{/each}
        </ul>
        {#if truncated}<p class="muted">Only the first files are listed. The download has all of them.</p>{/if}
        {#if previewed !== undefined}
          <Preview url={url('preview', { result, from: previewed })} path={files[previewed]?.path ?? ''} />
        {:else if files.length > 0}<p class="muted">Select a text, PNG or JPEG file to preview it.</p>{/if}
      {:catch error}{@render failure(error)}{/await}
    {:else if task.expired}
      <p class="callout" data-tone="warn">Its results have expired or were deleted.</p>
    {/if}
  {:catch error}{@render failure(error)}{/await}
  {#snippet footer(close)}<button type="button" class="button" data-default onclick={close}>Close</button>{/snippet}
</Dialog>

<style>
  h3 {
    font-size: var(--text-m);
    font-weight: 600;
  }
  dl {
    display: grid;
    grid-template-columns: fit-content(40%) minmax(0, 1fr);
    gap: 0 var(--s4);
    font: var(--text-s) / 1.6 var(--mono);
  }
  dd {
    white-space: pre-wrap;
  }
  table {
    border-collapse: collapse;
  }
  th,
  td {
    padding: var(--s1) var(--s2) var(--s1) 0;
    border-bottom: 1px solid var(--line);
    font-weight: 400;
    text-align: left;
  }
  li,
  li button {
    max-width: 100%;
  }
</style>
