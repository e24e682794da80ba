<!-- The result of an action. A failure or a warning stays until it is dismissed. -->
<script lang="ts">
  import { printable } from '../lib/text.ts';
  import { overlay } from '../state/overlay.svelte.ts';

  const toast = $derived(overlay.toast);

  $effect(() => {
    if (!toast || toast.failed || toast.warns) return;
    const timer = setTimeout(() => (overlay.toast = undefined), toast.link ? 20_000 : 6000);
    return () => clearTimeout(timer);
  });
</script>

<div class="place" role="status">
  {#if toast}
    <div class="card" data-tone={toast.failed ? 'bad' : toast.warns ? 'warn' : 'good'}>
      <p>
        {printable(toast.text)}
        {#if toast.link}<a href={toast.link.href}>{printable(toast.link.text)}</a>{/if}
      </p>
      <button class="button small quiet" onclick={() => (overlay.toast = undefined)}>Dismiss</button>
    </div>
  {/if}
</div>

<style>
  .place {
    position: fixed;
    z-index: 4;
    right: var(--gutter);
    bottom: var(--gutter);
    max-width: min(34rem, 100% - 2 * var(--gutter));
  }
  .card {
    display: flex;
    align-items: center;
    gap: var(--s3);
    padding: var(--s2) var(--s2) var(--s2) var(--s3);
    border-left: 4px solid var(--fill);
    box-shadow: 0 6px 24px var(--shadow);
    overflow-wrap: anywhere;
  }
</style>
