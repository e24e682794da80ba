<!-- One log line with its terminal colours, and the matches of a search. -->
<script lang="ts">
  import { highlight, parse, type Style } from '../lib/ansi.ts';

  const { text, style, query = '' }: { text: string; style?: Style; query?: string } = $props();

  const COLOURS = {
    red: 'var(--red)',
    green: 'var(--green)',
    yellow: 'var(--amber)',
    blue: 'var(--blue)',
    magenta: 'var(--magenta)',
    cyan: 'var(--cyan)',
    grey: 'var(--muted)',
  };
  const parts = $derived(highlight(parse(text, style).parts, query));
</script>

{#each parts as part, index (index)}
  {#if part.match}
    <mark>{part.text}</mark>
  {:else}
    <span
      class={{ bold: part.bold, dim: part.dim, italic: part.italic, underline: part.underline }}
      style:color={part.background ? 'var(--surface)' : part.colour && COLOURS[part.colour]}
      style:background={part.background && COLOURS[part.background]}
    >
      {part.text}
    </span>
  {/if}
{/each}

<style>
  mark {
    border-radius: 2px;
    background: var(--highlight);
    color: var(--text);
  }
  .bold {
    font-weight: 700;
  }
  .dim {
    color: var(--muted);
  }
  .italic {
    font-style: italic;
  }
  .underline {
    text-decoration: underline;
  }
</style>
