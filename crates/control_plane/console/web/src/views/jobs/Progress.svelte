<!-- Succeeded and active Pods, out of the completions that the Job needs. -->
<script lang="ts">
  import type { JobRow } from '../../api/types.ts';
  import { count } from '../../lib/format.ts';

  const { job }: { job: JobRow } = $props();

  const whole = $derived(Math.max(1, job.completions ?? job.succeeded + job.active));
  const rest = $derived(job.state === 'failed' ? job.failed : job.state === 'running' ? job.active : 0);
  const tone = $derived(job.state === 'failed' ? 'bad' : 'busy');
</script>

<span class="progress">
  <span class="track">
    <span data-tone="good" style:width="{(job.succeeded / whole) * 100}%"></span>
    <span
      data-tone={tone}
      class={{ none: rest === 0 }}
      style:width="{(Math.min(rest, Math.max(0, whole - job.succeeded)) / whole) * 100}%"
    ></span>
  </span>
  <span class="number clip">
    {count(job.succeeded)}{job.completions === undefined ? '' : `/${count(job.completions)}`}
  </span>
</span>

<style>
  .progress {
    display: flex;
    align-items: center;
    gap: var(--s2);
  }
  .track {
    display: var(--track, flex);
    flex: none;
    width: 2.5rem;
    height: 5px;
    overflow: hidden;
    border-radius: 3px;
    background: var(--line);
  }
  [data-tone='bad']:not(.none) {
    flex: none;
    min-width: 6px;
  }
  .track span {
    background: var(--fill);
  }
  /* Work that is under way, not done. */
  .track [data-tone='busy'] {
    background: repeating-linear-gradient(120deg, var(--fill) 0 2px, transparent 2px 5px);
  }
</style>
