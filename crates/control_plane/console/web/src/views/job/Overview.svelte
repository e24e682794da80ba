<script lang="ts">
  import type { JobPage } from '../../api/types.ts';
  import OutdatedNotice from '../../components/OutdatedNotice.svelte';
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
</script>

{#if page.outdated}<OutdatedNotice outdated={page.outdated} />{/if}
{#if page.earlierSuccess}<EarlierSuccess {...page.earlierSuccess} />{/if}
<Why {page} {explained} />
{#if page.job.deleted}<p class="muted">This Job was deleted. This page shows its record.</p>{/if}
<Facts {page} />
{#if explained.value}<Usage explanation={explained.value} />{/if}
{#if page.collects}<Results {page} />{/if}
<Pods {page} {filters} bind:range />
