<!-- Edits one parameter of the URL. The first option is its default. -->
<script lang="ts">
  import { printable } from '../lib/text.ts';
  import { router } from '../state/router.svelte.ts';

  interface Props {
    param: string;
    label: string;
    options: (readonly [value: string, text: string])[];
    onfocus?: () => void;
  }
  const { param, label, options, onfocus }: Props = $props();

  const value = $derived(router.param(param));
  const all = $derived(options.some(([known]) => known === value) ? options : [...options, [value, value] as const]);
</script>

<select
  class="field"
  aria-label={label}
  {value}
  {onfocus}
  onchange={(event) => router.replace({ [param]: event.currentTarget.value })}
>
  {#each all as [option, text] (option)}<option value={option}>{printable(text)}</option>{/each}
</select>

<style>
  select {
    max-width: 15rem;
    text-overflow: ellipsis;
  }
  @media (width < 760px) {
    select {
      flex: 1 1 8rem;
      max-width: none;
    }
  }
</style>
