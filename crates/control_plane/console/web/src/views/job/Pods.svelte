<!-- The Gantt chart of a Job's Pods: all of them in a strip, and a bar for each visible row. -->
<script lang="ts">
  import type { JobPage, PodRow } from '../../api/types.ts';
  import Notice from '../../components/Notice.svelte';
  import RunTime from '../../components/RunTime.svelte';
  import SearchBox from '../../components/SearchBox.svelte';
  import StateFilter from '../../components/StateFilter.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import VirtualTable from '../../components/VirtualTable.svelte';
  import { bytes, duration, plural, UNKNOWN } from '../../lib/format.ts';
  import { jobHref } from '../../lib/routes.ts';
  import { position, ticks } from '../../lib/scale.ts';
  import { hasEnded, neverRan, podTimes } from '../../lib/states.ts';
  import { printable, shortPodName } from '../../lib/text.ts';
  import type { Range } from '../../lib/window.ts';
  import { clock } from '../../state/clock.svelte.ts';
  import { router } from '../../state/router.svelte.ts';
  import { narrow } from '../../state/screen.ts';
  import Legend from './Legend.svelte';
  import Parameters from './Parameters.svelte';
  import PodBar from './PodBar.svelte';
  import Strip from './Strip.svelte';

  let { page, filters, range = $bindable() }: { page: JobPage; filters: string; range: Range } = $props();

  const { job, pods, strip } = $derived(page);
  const filtered = $derived(Boolean(router.param('state') || router.param('q')));
  const many = $derived(filtered || (pods?.total ?? 0) > 10);
  const span = $derived.by(() => {
    const from = strip?.start ?? job.started ?? job.created;
    const last = Math.max(from + 1000, ...(pods?.rows.map((pod) => pod.ended ?? pod.created) ?? []));
    return { from, to: Math.max(last, hasEnded(job.state) ? (job.ended ?? 0) : clock.now) };
  });
  const details = (pod: PodRow) =>
    printable([pod.reason, pod.restarts > 0 && plural(pod.restarts, 'restart')].filter(Boolean).join(', '));
</script>

<section class={['stack', { sweep: page.sweep }]} aria-labelledby="pods">
  <div class="cluster">
    <h2 id="pods">Pods</h2>
    <span class="tasks">
      {#if page.indexed}<a href={jobHref(job, 'overview', { view: 'tasks' })}>Show tasks</a>{/if}
    </span>
    {#if pods?.total && !(strip && many)}<Legend />{/if}
    {#if many}
      <StateFilter
        states={['failed', 'waiting', 'starting', 'running', 'succeeded']}
        counts={pods?.counts}
        look="chips"
      />
      <SearchBox placeholder="Filter Pods" />
    {/if}
  </div>
  {#if page.notice}<p class="muted">{printable(page.notice)}</p>{/if}
  {#if !pods}
    <Notice title="Your role does not allow listing Pods" />
  {:else if pods.total === 0}
    <Notice
      title={filtered
        ? 'No Pods match these filters'
        : neverRan(job)
          ? 'It never started, so it has no Pods or logs'
          : hasEnded(job.state)
            ? 'No Pods or archived logs remain'
            : 'No Pods yet'}
    />
  {:else}
    {#if strip && many}<Strip {strip} {span} />{/if}
    <VirtualTable
      label="Pods"
      page={pods}
      {filters}
      bind:range
      key={(pod) => pod.name}
      heights={{ wide: 2, narrow: page.sweep ? 4.5 : 3.25 }}
    >
      {#snippet head()}
        <div role="columnheader">State</div>
        <div role="columnheader">Pod</div>
        {#if page.sweep}<div role="columnheader">Parameters</div>{/if}
        <div role="columnheader">Cause</div>
        <div role="columnheader" class="roomy">Node</div>
        <div role="columnheader" class="roomy end">Memory</div>
        <div role="columnheader" class="end">Duration</div>
        <div role="columnheader" class="axis">
          <span class="hidden">Timeline</span>
          {#each ticks(span, 5).filter((tick) => position(span, span.from + tick) < 90) as tick (tick)}
            <span class="tick number" aria-hidden="true" style:left="{position(span, span.from + tick)}%">
              {tick ? duration(tick) : '0'}
            </span>
          {/each}
        </div>
      {/snippet}
      {#snippet cells(pod: PodRow)}
        <div role="cell" class="state"><StateLabel state={pod.state} /></div>
        <div role="cell" class="pod">
          <a
            class="name clip"
            href={jobHref(job, 'logs', { pod: pod.name })}
            title="Logs of {pod.name}"
            aria-label={pod.name}
            aria-keyshortcuts="o"
          >
            <bdi>{narrow.current ? pod.name : shortPodName(pod.name, job.name)}</bdi>
          </a>
        </div>
        {#if page.sweep}<div role="cell" class="parameters"><Parameters index={pod.index} /></div>{/if}
        <div role="cell" class="cause clip" title={details(pod)}>
          {details(pod)}{#if narrow.current && pod.node}{details(pod) ? ' on' : 'On'} {pod.node}{/if}
        </div>
        <div role="cell" class="roomy muted clip" title={pod.node}>{pod.node ?? UNKNOWN}</div>
        <div role="cell" class="roomy muted end number">
          {pod.peakMemoryBytes === undefined ? UNKNOWN : bytes(pod.peakMemoryBytes)}
        </div>
        <div role="cell" class="duration end"><RunTime run={podTimes(pod)} /></div>
        <div role="cell" class="bar"><PodBar {pod} {span} /></div>
      {/snippet}
    </VirtualTable>
  {/if}
</section>

<style>
  section {
    --timeline: 50%;
    --columns: 5.75rem minmax(0, 3fr) var(--parameters,) minmax(0, 5fr) minmax(0, 3fr) 4rem 3.75rem var(--timeline);
  }
  .sweep {
    --timeline: 24%;
    --parameters: minmax(0, 9fr);
  }
  .tasks {
    margin: 0 auto 0 var(--s2);
  }
  .end {
    white-space: nowrap;
  }
  .pod {
    display: flex;
    min-width: 0;
  }
  /* Pod names differ at their end, so their start is cut. */
  .name {
    direction: rtl;
    font-weight: 400;
  }
  .axis {
    position: relative;
    height: 1.125rem;
  }
  .tick {
    position: absolute;
    padding-left: var(--s1);
    border-left: 1px solid var(--line-strong);
    white-space: nowrap;
  }
  @media (width < 1100px) {
    section {
      --timeline: 42%;
      --columns: 6rem minmax(0, 2fr) var(--parameters,) minmax(0, 3fr) 4rem var(--timeline);
    }
    .roomy {
      display: none;
    }
  }
  @media (width < 760px) {
    section {
      --columns: minmax(0, 1fr) 3.5rem 7rem;
      --areas: 'pod pod state' 'cause duration bar';
    }
    .sweep {
      --areas: 'pod pod state' 'values values values' 'cause duration bar';
    }
    .parameters {
      grid-area: values;
    }
    .state {
      grid-area: state;
      text-align: right;
    }
    .pod {
      grid-area: pod;
    }
    .cause {
      grid-area: cause;
    }
    .duration {
      grid-area: duration;
    }
    .cause,
    .duration {
      color: var(--muted);
      font-size: var(--text-s);
    }
    .bar {
      grid-area: bar;
    }
  }
</style>
