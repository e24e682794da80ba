<!-- A sentence from the server, whose commands are in backticks. -->
<script lang="ts">
  import { printable } from '../../lib/text.ts';

  const { text }: { text: string } = $props();
</script>

{#each printable(text).split('`') as part, index (index)}
  {#if index % 2}<code>{part}</code>{:else}{part}{/if}
{/each}

<style>
  code {
    padding: 1px 5px;
    border: 1px solid var(--line);
    border-radius: 4px;
    background: var(--surface);
    display: inline-block;
    max-width: 100%;
    line-height: 1.4;
    user-select: all;
  }
</style>
