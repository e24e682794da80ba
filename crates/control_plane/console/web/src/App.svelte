<script lang="ts">
  import { KEY_ITEM, SESSION_ENDED } from './api/http.ts';
  import Shell from './shell/Shell.svelte';
  import SignIn from './shell/SignIn.svelte';
  import { router } from './state/router.svelte.ts';
  import { session } from './state/session.svelte.ts';

  history.scrollRestoration = 'manual';
  addEventListener(SESSION_ENDED, (event) => session.ended((event as CustomEvent).detail));
  // A hidden tab has no streams, and providers end a sign-in that is not refreshed for a while.
  setInterval(() => session.whoami && session.refresh(), 60_000);
  void session.start();
</script>

<svelte:window
  onpopstate={() => router.sync()}
  onclick={(event) => router.intercept(event)}
  onhashchange={() => location.hash.startsWith('#code=') && session.start()}
  onstorage={(event) => event.key === KEY_ITEM && session.start()}
/>

{#if session.phase === 'signed-in'}
  <!-- Nothing that one user has loaded stays on the page for the next. -->
  {#key session.whoami?.user}<Shell />{/key}
{:else if session.phase !== 'starting'}
  <SignIn />
{/if}
