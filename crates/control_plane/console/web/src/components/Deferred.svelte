<!-- Shows a part of the page whose code is fetched when it is first needed. -->
<script lang="ts" generics="Module">
  import type { Snippet } from 'svelte';
  import Notice from './Notice.svelte';

  const { module, children }: { module: Promise<Module>; children: Snippet<[Module]> } = $props();
</script>

{#await module then loaded}
  {@render children(loaded)}
{:catch}
  <Notice title="This part of the page could not be loaded">
    <button class="button" onclick={() => location.reload()}>Reload</button>
  </Notice>
{/await}
