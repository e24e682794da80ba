<!-- Offers the current order of a list whose rows are held in place. -->
<script lang="ts">
  const { order }: { order: { changed: boolean; update(): void } } = $props();

  function update() {
    order.update();
    document.querySelector('main')?.focus({ preventScroll: true });
  }
</script>

{#if order.changed}
  <button class="button" aria-keyshortcuts="u" onclick={update}>
    The list has changed. Update its order <kbd class="wide-only" aria-hidden="true">u</kbd>
  </button>
{/if}

<style>
  button {
    position: fixed;
    z-index: 2;
    bottom: var(--s4);
    left: 50%;
    translate: -50%;
    border-radius: 1rem;
    box-shadow: 0 4px 16px var(--shadow);
  }
</style>
