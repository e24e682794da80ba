<!-- Opens the dialog that accepts a failed Job. It needs the permission of a retry. -->
<script lang="ts">
  import type { JobRow } from '../api/types.ts';
  import { isAcceptable } from '../lib/repair.ts';
  import { overlay } from '../state/overlay.svelte.ts';

  const { job }: { job: JobRow } = $props();
</script>

{#if isAcceptable(job)}
  <button
    class="button"
    disabled={!job.actions.retry}
    title={job.actions.retry ? undefined : 'Your role does not allow this'}
    onclick={() => (overlay.proposal = { action: 'retry', targets: [job], accepts: true })}
  >
    Accept…
  </button>
{/if}
