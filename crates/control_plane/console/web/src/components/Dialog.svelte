<!-- A modal dialog. The control with `data-default` gets the focus. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  interface Props {
    title: string;
    wide?: boolean;
    onclose: () => void;
    /** Enter in a field, or the footer's submit button. */
    onsubmit?: (close: () => void) => void;
    children: Snippet;
    footer: Snippet<[close: () => void]>;
  }
  const { title, wide, onclose, onsubmit, children, footer }: Props = $props();

  let dialog: HTMLDialogElement;

  function submit(event: Event) {
    event.preventDefault();
    onsubmit?.(() => dialog.close());
  }

  $effect(() => {
    dialog.showModal();
    dialog.querySelector<HTMLElement>('[data-default]')?.focus();
  });
</script>

<dialog bind:this={dialog} class={['card', { wide }]} aria-labelledby="dialog-title" {onclose}>
  <form onsubmit={submit}>
    <h2 id="dialog-title">{title}</h2>
    {@render children()}
    <div class="cluster">{@render footer(() => dialog.close())}</div>
  </form>
</dialog>

<style>
  dialog {
    width: min(38rem, 100% - 2 * var(--gutter));
    max-width: none;
    padding: var(--s5) var(--gutter) 0;
    scroll-padding-bottom: 5rem;
    box-shadow: 0 16px 48px var(--shadow);
    color: inherit;
    overflow-wrap: anywhere;
  }
  .wide {
    width: min(56rem, 100% - 2 * var(--gutter));
  }
  form {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s3);
  }
  dialog::backdrop {
    background: #0a161999;
  }
  div {
    position: sticky;
    bottom: 0;
    justify-content: end;
    padding: var(--s2) 0 var(--s4);
    background: var(--surface);
  }
</style>
