<script lang="ts">
  import type { JobPage } from '../../api/types.ts';
  import Deferred from '../../components/Deferred.svelte';
  import OutdatedNotice from '../../components/OutdatedNotice.svelte';
  import { duration } from '../../lib/format.ts';
  import type { Range } from '../../lib/window.ts';
  import { explain } from '../../state/explanation.svelte.ts';
  import EarlierSuccess from './EarlierSuccess.svelte';
  import Facts from './Facts.svelte';
  import Pods from './Pods.svelte';
  import Results from './Results.svelte';
  import Usage from './Usage.svelte';
  import Why from './Why.svelte';

  let { page, filters, range = $bindable() }: { page: JobPage; filters: string; range: Range } = $props();

  const explained = explain(() => page.job);
  const secondsLeft = $derived(page.job.state === 'running' ? explained.value?.secondsLeft : undefined);
</script>

{#if page.outdated}<OutdatedNotice outdated={page.outdated} />{/if}
{#if page.earlierSuccess}<EarlierSuccess {...page.earlierSuccess} />{/if}
<Why {page} {explained} />
{#if page.job.deleted}<p class="muted">This Job was deleted. This page shows its record.</p>{/if}
<Facts {page} />
{#if secondsLeft !== undefined}<p class="muted">About {duration(Math.max(1, secondsLeft) * 1000)} left.</p>{/if}
{#if explained.value}<Usage explanation={explained.value} />{/if}
{#if page.showsTasks}
  <Deferred module={import('../tasks/TaskTable.svelte')}>
    {#snippet children({ default: TaskTable })}<TaskTable {page} />{/snippet}
  </Deferred>
{:else}
  {#if page.collects}<Results {page} />{/if}
  <Pods {page} {filters} bind:range />
{/if}
