<script lang="ts">
  import type { JobPage } from '../../api/types.ts';
  import AcceptButton from '../../components/AcceptButton.svelte';
  import ActionButton from '../../components/ActionButton.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import { actionsOf } from '../../lib/actions.ts';
  import { jobHref, listHref, pipelineHref, type JobTab } from '../../lib/routes.ts';
  import { STATES } from '../../lib/states.ts';
  import { printable } from '../../lib/text.ts';

  const { ns, name, uid, tab, page }: { ns: string; name: string; uid: string; tab: JobTab; page?: JobPage } = $props();

  const TABS = [
    ['overview', 'Overview', 'i'],
    ['logs', 'Logs', 'o'],
    ['graph', 'Graph', 'g'],
    ['details', 'Details', 'd'],
  ] as const;
  const job = $derived(page?.job);
</script>

<div class="heading">
  <nav class="crumbs muted" aria-label="Breadcrumb">
    <a href={listHref('jobs')}>All Jobs</a> /
    <a href={listHref('jobs', { ns })}>{printable(ns)}</a>
    {#if job?.cron}/ <a href={pipelineHref(ns, job.cron, job.scheduled)}>Runs of {job.cron}</a>{/if}
  </nav>
  <div class="cluster spread">
    <div class="cluster title">
      <h1>{printable(name)}</h1>
      {#if job}
        {const state = $derived(page?.outdated && job.state === 'succeeded' ? 'outdated' : job.state)}
        <span class="badge" data-tone={STATES[state].tone} role="status"><StateLabel {state} /></span>
        {#if job.deleted}<span class="tag">deleted</span>{/if}
      {/if}
    </div>
    {#if job}
      <div class="cluster">
        <AcceptButton {job} />
        {#each actionsOf(job) as action (action)}
          {const leads = $derived(action === 'resume' || (action === 'retry' && job.state !== 'skipped'))}
          <ActionButton {action} target={job} look={leads ? 'primary' : action === 'cancel' ? 'danger' : ''} />
        {/each}
      </div>
    {/if}
  </div>
  <nav class="tabs" aria-label="Views of the Job">
    {#each TABS as [id, label, key] (id)}
      <a href={jobHref({ ns, name, uid }, id)} aria-current={id === tab ? 'page' : undefined} aria-keyshortcuts={key}>
        {label}
      </a>
    {/each}
  </nav>
</div>

<style>
  .heading {
    margin-top: calc(var(--gutter) / -3);
  }
  .title {
    min-height: var(--control);
    column-gap: var(--s3);
  }
  .tabs {
    display: flex;
    gap: var(--s5);
    margin-top: var(--s1);
    border-bottom: 1px solid var(--line);
  }
  .tabs a {
    min-width: 2rem;
    margin-bottom: -1px;
    padding: var(--s2) 0;
    border-bottom: 2px solid transparent;
    color: var(--muted);
    font-weight: 500;
    text-decoration: none;
  }
  .tabs a:hover,
  .tabs [aria-current] {
    color: var(--text);
  }
  .tabs [aria-current] {
    border-color: var(--text);
  }
</style>
