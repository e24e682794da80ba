<!-- A modal dialog. The control with `data-default` gets the focus. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  interface Props {
    title: string;
    onclose: () => void;
    children: Snippet;
    footer: Snippet<[close: () => void]>;
  }
  const { title, onclose, children, footer }: Props = $props();

  let dialog: HTMLDialogElement;

  $effect(() => {
    dialog.showModal();
    dialog.querySelector<HTMLElement>('[data-default]')?.focus();
  });
</script>

<dialog bind:this={dialog} class="card" aria-labelledby="dialog-title" {onclose}>
  <h2 id="dialog-title">{title}</h2>
  {@render children()}
  <div class="cluster">{@render footer(() => dialog.close())}</div>
</dialog>

<style>
  dialog {
    width: min(38rem, 100% - 2 * var(--gutter));
    max-width: none;
    padding: var(--s5) var(--gutter);
    box-shadow: 0 16px 48px var(--shadow);
    color: inherit;
    overflow-wrap: anywhere;
  }
  dialog[open] {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s4);
  }
  dialog::backdrop {
    background: #0a161999;
  }
  div {
    justify-content: end;
  }
</style>
