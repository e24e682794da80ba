<!-- A sentence from the server, whose commands are in backticks. -->
<script lang="ts">
  import { printable } from '../../lib/text.ts';

  const { text }: { text: string } = $props();
</script>

{#each printable(text).split('`') as part, index (index)}
  {#if index % 2}<code class={{ short: part.length < 36 }}>{part}</code>{:else}{part}{/if}
{/each}

<style>
  code {
    padding: 0 4px;
    border: 1px solid var(--line);
    border-radius: 4px;
    background: var(--surface);
    box-decoration-break: clone;
    user-select: all;
  }
  .short {
    white-space: nowrap;
  }
</style>
