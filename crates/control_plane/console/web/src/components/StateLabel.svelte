<script lang="ts">
  import { STATES, type State } from '../lib/states.ts';
  import StateIcon from './StateIcon.svelte';

  const { state }: { state: State } = $props();
</script>

<span data-tone={STATES[state].tone}><StateIcon {state} />{STATES[state].word}</span>

<style>
  span {
    display: inline-flex;
    align-items: center;
    gap: 6px;
    color: var(--tone);
    font-weight: 500;
    vertical-align: top;
    white-space: nowrap;
  }
</style>
