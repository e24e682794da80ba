<!-- A result whose input has been replaced since, and the rerun that renews it. -->
<script lang="ts">
  import type { Outdated } from '../api/types.ts';
  import { printable, sentence } from '../lib/text.ts';
  import { overlay } from '../state/overlay.svelte.ts';
  import Command from './Command.svelte';

  const { outdated }: { outdated: Outdated } = $props();

  const { why, command, renew, latest } = $derived(outdated);
</script>

<div class="callout stack" data-tone="warn">
  <div class="cluster spread">
    <p><strong>Outdated:</strong> {sentence(printable(why))}</p>
    {#if renew?.actions.rerun}
      <button class="button primary" onclick={() => (overlay.proposal = { action: 'rerun', targets: [renew], latest })}>
        Renew…
      </button>
    {/if}
  </div>
  {#if command}<Command text={command} />{/if}
</div>
