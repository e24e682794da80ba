<!--
  The last runs of a CronJob by scheduled time: height is duration, and a series of runs that have not succeeded ends with the
  icon of their verdict. Each bar links to its run. The keyboard reaches the same runs through the CronJob's pipeline.
-->
<script lang="ts">
  import type { CronRow } from '../../api/types.ts';
  import StateIcon from '../../components/StateIcon.svelte';
  import { dateTime, duration } from '../../lib/format.ts';
  import { summarize } from '../../lib/grid.ts';
  import { runHref } from '../../lib/routes.ts';
  import { STATES } from '../../lib/states.ts';

  const { cron }: { cron: CronRow } = $props();

  const longest = $derived(Math.max(1, ...cron.runs.map((run) => run.seconds ?? 0)));
</script>

{#if cron.runs.length === 0}
  <span class="muted">No runs</span>
{:else}
  <span class="hidden">{summarize(cron.runs.map((run) => run.state))}</span>
  <div aria-hidden="true">
    {#each cron.runs as run, index (index)}
      {const { word, tone } = $derived(STATES[run.state])}
      <a
        href={runHref(cron.ns, { cron: cron.name, ...run })}
        tabindex="-1"
        data-tone={tone}
        title={[
          word,
          run.scheduled && dateTime(run.scheduled, cron.timeZone),
          run.seconds !== undefined && duration(run.seconds * 1000),
        ]
          .filter(Boolean)
          .join(', ')}
        aria-label={run.name}
        style:--height="{run.seconds === undefined ? 8 : 15 + (run.seconds / longest) * 85}%"
      >
        {#if run.state !== 'succeeded' && run.state !== cron.runs[index + 1]?.state}<span>
            <StateIcon state={run.state} />
          </span>{/if}
      </a>
    {/each}
  </div>
{/if}

<style>
  div {
    display: flex;
    justify-content: end;
    height: 26px;
    margin-bottom: 11px;
    border-bottom: 1px solid var(--line);
  }
  a {
    position: relative;
    width: calc(100% / 30);
    background: linear-gradient(var(--fill) 0 0) bottom center / calc(100% - 2px) var(--height) no-repeat;
  }
  a:hover {
    background-color: var(--line);
  }
  span {
    --icon: 12px;
    display: flex;
  }
  a span {
    position: absolute;
    top: calc(100% + 2px);
    left: 50%;
    translate: -50%;
  }
</style>
