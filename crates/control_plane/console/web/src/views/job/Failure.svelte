<!-- One group of equal failures, with the last log lines of one of its Pods. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import type { Explanation, JobRow } from '../../api/types.ts';
  import AnsiText from '../../components/AnsiText.svelte';
  import { jobHref } from '../../lib/routes.ts';
  import { printable, sentence } from '../../lib/text.ts';
  import Advice from './Advice.svelte';
  import Parameters from './Parameters.svelte';

  interface Props {
    failure: Explanation['failures'][number];
    job: JobRow;
    /** Whether it starts expanded. */
    open: boolean;
    /** The heading above already names this failure. */
    alone: boolean;
    /** The advice above, which is not repeated. */
    nextStep: string;
    linked: boolean;
  }
  const { failure, job, open, alone, nextStep, linked }: Props = $props();

  const LINES = 5;
  let expanded = $state(untrack(() => open));
</script>

<details bind:open={expanded}>
  <summary>{alone ? 'Last log lines' : sentence(printable(failure.summary))}</summary>
  <div class="stack">
    <Parameters index={failure.index} full />
    {#if failure.lines.length > 0 || (linked && failure.pod)}
      <div class="lines">
        <div>
          {#each failure.lines.slice(-LINES) as text, number (number)}<pre><AnsiText {text} /></pre>{/each}
        </div>
        {#if linked && failure.pod}
          <a class="button small" href={jobHref(job, 'logs', { pod: failure.pod })} title={failure.pod}> View logs </a>
        {/if}
      </div>
    {/if}
    {#if !nextStep.includes(failure.nextStep)}<p><Advice text={failure.nextStep} /></p>{/if}
  </div>
</details>

<style>
  details {
    border-top: 1px solid var(--line);
  }
  summary {
    padding: 6px var(--s4);
    font-weight: 550;
    cursor: pointer;
    outline-offset: -2px;
  }
  .stack {
    padding: 0 var(--s4) var(--s3);
  }
  .lines {
    display: flex;
    align-items: end;
    justify-content: space-between;
    gap: var(--s2);
    padding: var(--s2) var(--s3);
    border-radius: var(--radius);
    background: var(--sunken);
  }

  pre {
    white-space: pre-wrap;
  }
  @media (width < 760px) {
    summary,
    .stack {
      padding-inline: var(--s3);
    }
    .lines {
      flex-direction: column;
      align-items: start;
    }
  }
</style>
