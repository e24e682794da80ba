<!-- Edits the parameter `q`. Enter moves on to the first result. -->
<script lang="ts">
  import { tick } from 'svelte';
  import { keys } from '../state/keys.svelte.ts';
  import { router } from '../state/router.svelte.ts';

  const { label = 'Filter', placeholder }: { label?: string; placeholder: string } = $props();

  const query = $derived(router.param('q'));
  let text = $derived(query);
  let timer: ReturnType<typeof setTimeout> | undefined;

  function commit() {
    clearTimeout(timer);
    if (text !== query) router.replace({ q: text, from: undefined, at: undefined });
  }

  function oninput() {
    clearTimeout(timer);
    timer = setTimeout(commit, 150);
  }

  async function onkeydown(event: KeyboardEvent) {
    if (event.isComposing || !['Enter', 'ArrowDown', 'Escape'].includes(event.key)) return;
    event.preventDefault();
    commit();
    document.querySelector('main')?.focus({ preventScroll: true });
    await tick();
    keys.wantsRow = event.key !== 'Escape';
  }

  $effect(() => () => clearTimeout(timer));
</script>

<div>
  <input
    class="field"
    type="search"
    aria-label={label}
    aria-keyshortcuts="/"
    {placeholder}
    maxlength="200"
    autocomplete="off"
    autocapitalize="off"
    spellcheck="false"
    bind:value={text}
    {oninput}
    {onkeydown}
  />
  {#if !text}<kbd class="wide-only" aria-hidden="true">/</kbd>{/if}
</div>

<style>
  div {
    position: relative;
    display: flex;
    flex: 0 1 17rem;
    align-items: center;
  }
  input {
    width: 100%;
  }
  kbd {
    position: absolute;
    right: var(--s2);
    color: var(--muted);
    pointer-events: none;
  }
  @media (width < 760px) {
    div {
      flex: 1 1 10rem;
    }
  }
</style>
