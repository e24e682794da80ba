<!--
  The last runs of a CronJob: height is duration, colour is result, and a failure also has a mark below its bar. Each
  bar links to its run. The keyboard reaches the same runs through the CronJob's name.
-->
<script lang="ts">
  import type { CronRow } from '../../api/types.ts';
  import { dateTime, duration, plural } from '../../lib/format.ts';
  import { jobHref } from '../../lib/routes.ts';
  import { runTime, STATES } from '../../lib/states.ts';
  import { clock } from '../../state/clock.svelte.ts';

  const { cron }: { cron: CronRow } = $props();

  const times = $derived(cron.runs.map((run) => runTime(run, run.ended ?? clock.now) ?? 0));
  const longest = $derived(Math.max(1000, ...times));
  const failed = $derived(cron.runs.filter((run) => run.state === 'failed').length);
</script>

{#if cron.runs.length === 0}
  <span class="muted">No runs</span>
{:else}
  <span class="hidden">{plural(cron.runs.length, 'run')}, {failed} failed</span>
  <div aria-hidden="true">
    {#each cron.runs as run, index (run.uid)}
      {const time = $derived(times[index] ?? 0)}
      <a
        href={jobHref({ ...cron, ...run })}
        tabindex="-1"
        class={{ failed: run.state === 'failed' }}
        data-tone={STATES[run.state].tone}
        title="{STATES[run.state].word}, {duration(time)}, started {dateTime(run.started)}"
        aria-label={run.name}
        style:--height="{15 + (time / longest) * 85}%"
      ></a>
    {/each}
  </div>
{/if}

<style>
  div {
    display: flex;
    justify-content: end;

    height: 28px;
    margin-bottom: 4px;
    border-bottom: 1px solid var(--line);
  }
  a {
    position: relative;
    width: calc(100% / 30);
    background: linear-gradient(var(--fill) 0 0) bottom left / calc(100% - 2px) var(--height) no-repeat;
  }
  a:hover {
    background-color: var(--line);
  }
  .failed::after {
    content: '';
    position: absolute;
    inset: auto 2px -7px 0;
    height: 4px;
    border-radius: 2px;
    background: var(--fill);
  }
</style>
