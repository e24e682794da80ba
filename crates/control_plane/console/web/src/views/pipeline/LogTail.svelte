<!-- The last log lines of a Job. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import type { JobRef } from '../../api/types.ts';
  import AnsiText from '../../components/AnsiText.svelte';
  import { sourceLabels } from '../../lib/logBuffer.ts';
  import { printable } from '../../lib/text.ts';
  import { Logs } from '../../state/logs.svelte.ts';

  const { ns, name, uid, pod }: JobRef & { pod?: string } = $props();

  const LINES = 12;
  const logs = untrack(() => new Logs({ ns, name, uid, pod }, LINES));
  const label = $derived(sourceLabels(logs.sources, name));
  const problem = $derived(logs.error?.message ?? logs.problems[0]);
</script>

<p class="caption">Last log lines of {printable(pod ?? name)}</p>
<!-- svelte-ignore a11y_no_noninteractive_tabindex (it scrolls, so the keyboard must reach it) -->
<div role="log" aria-label="Last log lines" aria-live="off" tabindex="0">
  <div>
    {#each logs.lines.slice(-LINES) as { id, source, text, style } (id)}
      <pre><span class="muted">{label(source) && `${label(source)} `}</span><AnsiText {text} {style} /></pre>
    {:else}
      {#if !problem}<p class="muted">{logs.ended ? 'No logs' : logs.loaded ? 'No logs yet' : 'Loading…'}</p>{/if}
    {/each}
    {#if problem}<p class="muted">Logs are missing: {printable(problem)}</p>{/if}
  </div>
</div>

<style>
  [role='log'] {
    display: flex;
    /* Keeps the end in view. */
    flex-direction: column-reverse;
    max-height: 16rem;
    overflow-y: auto;
    padding: var(--s2) var(--s3);
    border-radius: var(--radius);
    background: var(--sunken);
  }
  pre {
    white-space: pre-wrap;
  }
</style>
