<script lang="ts">
  import { ApiError } from '../api/http.ts';
  import { isOffered, leaveForProvider } from '../api/oidc.ts';
  import Command from '../components/Command.svelte';
  import { printable } from '../lib/text.ts';
  import { session } from '../state/session.svelte.ts';
  import Brand from './Brand.svelte';

  let token = $state('');
  let problem = $state('');
  let busy = false;

  function singleSignOn() {
    leaveForProvider().catch((error: unknown) => (session.notice = ApiError.from(error).message));
  }

  async function submit(event: SubmitEvent) {
    event.preventDefault();
    if (busy) return;
    if (!/^[!-~]+$/.test(token.trim())) {
      problem = 'Paste the token alone. It has no spaces or special characters.';
      return;
    }
    busy = true;
    try {
      await session.signIn(token.trim());
    } catch (error) {
      problem = ApiError.from(error).message;
    }
    busy = false;
  }
</script>

<svelte:head><title>Sign in · Raftsman</title></svelte:head>

<main>
  <Brand />
  <div class="card">
    {#if session.phase === 'unreachable'}
      <h1>No connection</h1>
      <p role="status">Reconnecting… {printable(session.notice)}</p>
      <p class="muted">If you opened the console with <code>raftsman ui</code>, check that it is still running.</p>
    {:else}
      <h1>Sign in</h1>
      {#if session.notice}<p class="notice" role="status" data-tone="warn">{printable(session.notice)}</p>{/if}
      {#await isOffered() then offered}
        {#if offered}
          <button class="button primary" onclick={singleSignOn}>Use single sign-on</button>
          <p class="or muted">or</p>
        {/if}
      {/await}
      <div class="stack">
        <p>Run this in a terminal. It opens the console with the credentials of your kubeconfig.</p>
        <Command text="raftsman ui" />
      </div>
      <form class="stack" onsubmit={submit}>
        <p class="or muted">or paste a token</p>
        <label for="token"><strong>Token</strong></label>
        <input
          id="token"
          class="field"
          type="password"
          autocomplete="off"
          required
          aria-invalid={problem !== ''}
          aria-describedby="token-problem"
          bind:value={token}
          {@attach (input) => input.focus()}
        />
        <p class="caption">An administrator creates one with <code>raftsman user add</code>.</p>
        <p id="token-problem" class="toned" role="alert" data-tone="bad">{printable(problem)}</p>
        <button class="button primary">Sign in</button>
      </form>
    {/if}
  </div>
</main>

<style>
  main {
    display: grid;
    grid-template-columns: minmax(0, 25rem);
    place-content: center;
    gap: var(--s4);
    min-height: 100dvh;
    padding: var(--gutter) var(--gutter) 12dvh;
    background: var(--bar);
  }
  .card {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s4);
    padding: var(--s5);
  }
  .notice {
    padding: var(--s2) var(--s3);
    border-left: 3px solid var(--fill);
    background: var(--tint);
  }
  .or {
    display: flex;
    align-items: center;
    gap: var(--s3);
  }
  .or::before,
  .or::after {
    content: '';
    flex: 1;
    border-top: 1px solid var(--line);
  }
</style>
