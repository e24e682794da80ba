<!-- A shell command with a button that copies it. Of several lines, the first is shown. -->
<script lang="ts">
  import { plural } from '../lib/format.ts';
  import { printable } from '../lib/text.ts';

  const { text }: { text: string } = $props();

  const [first = '', ...others] = $derived(text.split('\n'));
  let label = $state('Copy');

  async function copy() {
    try {
      await navigator.clipboard.writeText(text);
      label = 'Copied';
    } catch {
      label = 'Not copied';
    }
    setTimeout(() => (label = 'Copy'), 2000);
  }
</script>

<div>
  <code>
    {#each printable(first).split(/( )/) as word, index (index)}<span class={{ word: word !== ' ' }}>
        {word}
      </span>{/each}
    {#if others.length > 0}<span class="muted"># and {plural(others.length, 'more line')}</span>{/if}
  </code>
  <button type="button" class="button small quiet" aria-live="polite" onclick={copy}>{label}</button>
</div>

<style>
  div {
    display: flex;
    align-items: center;
    gap: var(--s2);
    padding: var(--s1) var(--s1) var(--s1) var(--s3);
    border-radius: var(--radius);
    background: var(--sunken);
  }
  code {
    flex: 1;
    overflow-wrap: anywhere;
  }
  /* A line breaks between words, and not at their hyphens. */
  .word {
    display: inline-block;
  }
  code::before {
    content: '$ ' / '';
    color: var(--muted);
  }
</style>
