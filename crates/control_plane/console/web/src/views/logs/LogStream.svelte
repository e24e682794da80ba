<!-- The logs of one choice of Pods and containers, and what is missing from them. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import type { LogSource } from '../../api/types.ts';
  import Notice from '../../components/Notice.svelte';
  import Unavailable from '../../components/Unavailable.svelte';
  import { count, plural } from '../../lib/format.ts';
  import { search, sourceLabels } from '../../lib/logBuffer.ts';
  import type { Params } from '../../lib/routes.ts';
  import { printable } from '../../lib/text.ts';
  import { Logs } from '../../state/logs.svelte.ts';
  import { getLookup } from '../../state/parameters.svelte.ts';
  import { router } from '../../state/router.svelte.ts';
  import LogLines from './LogLines.svelte';

  interface Props {
    params: Params;
    tail: number;
    wraps: boolean;
    command: string;
    /** The Job has ended, so no more lines will be written. */
    finished: boolean;
    onsource: (source: LogSource) => void;
  }
  const { params, tail, wraps, command, finished, onsource }: Props = $props();

  const logs = untrack(() => new Logs(params, tail));
  const query = $derived(router.param('q'));
  const lines = $derived(search(logs.lines, query));
  const pods = $derived([...new Set(logs.sources.map((source) => source.pod))]);
  const name = $derived(sourceLabels(logs.sources, String(params.name)));
  const lookup = getLookup();
  const label = (source: LogSource) =>
    [name(source), pods.length > 1 && lookup(source.index)?.summary].filter(Boolean).join(' ');

  const labelWidth = $derived(
    Math.max(0, ...logs.sources.map((source) => Math.min(lookup(source.index) ? 48 : 24, label(source).length))),
  );

  $effect(() => logs.sources.forEach(onsource));
</script>

{#if logs.problems.length > 0}
  <div class="problems cluster spread" role="alert" data-tone="warn">
    <p>
      <strong>Some logs are missing.</strong>
      {#each logs.problems.slice(0, 3) as problem, index (index)}{printable(problem)}<br />{/each}
      {#if logs.problems.length > 3}And {count(logs.problems.length - 3)} more.{/if}
    </p>
    <button class="button small" onclick={() => logs.retry()}>Try again</button>
  </div>
{/if}
{#if logs.error || !logs.loaded || (finished && !logs.ended && logs.lines.length === 0)}
  <Unavailable feed={logs} what="the logs" />
{:else if lines.length > 0}
  {#key query}
    <LogLines {lines} {query} {label} {labelWidth} {pods} {wraps} live={!logs.ended} />
  {/key}
{:else if logs.lines.length > 0}
  <Notice title="No line matches this search" />
{:else if !logs.ended}
  <Notice title="No logs yet"><p class="muted">Lines appear here as soon as a container writes them.</p></Notice>
{:else if logs.problems.length === 0}
  <Notice title="No logs">
    <p class="muted">
      {pods.length > 0 ? 'The containers wrote nothing.' : 'No container ran, or its logs are no longer kept.'}
    </p>
  </Notice>
{/if}
{#if logs.lines.length > 0}
  <div class="cluster spread caption status">
    <p class="number">
      {query ? `${count(lines.length)} of ` : ''}{plural(logs.lines.length, 'line')}
      from {!params.pod && logs.pods > pods.length
        ? `${pods.length} of ${count(logs.pods)} Pods`
        : plural(pods.length, 'Pod')}.
      {#if !params.pod && logs.pods > pods.length}Failed and running Pods are prioritized. The download includes all
        Pods.{/if}
      {#if logs.truncated}<strong>Earlier lines are only in the download.</strong>{/if}
      {#if query}Select a time to see the lines around it.{/if}
    </p>
    <code class="wide-only">{printable(command)}</code>
  </div>
{/if}

<style>
  .problems {
    padding: var(--s2) var(--s3);
    border-left: 4px solid var(--fill);
    border-radius: var(--radius);
    background: var(--tint);
    overflow-wrap: anywhere;
  }
  .status {
    margin: calc(-1 * var(--s2)) 0 calc(var(--gutter) / -2);
  }
</style>
