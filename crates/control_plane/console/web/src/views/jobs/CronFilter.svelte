<!-- Shows that only the runs of one CronJob are listed, and removes that filter. -->
<script lang="ts">
  import { printable } from '../../lib/text.ts';
  import { router } from '../../state/router.svelte.ts';

  const cron = $derived(router.param('cron'));
</script>

{#if cron}
  <a class="button" href={router.with({ cron: undefined })} title="Remove this filter">
    <span class="clip">Runs of {printable(cron)}</span> <span aria-hidden="true">×</span>
  </a>
{/if}

<style>
  a {
    max-width: 20rem;
  }
</style>
