<!-- The phases of a Pod's bar. -->
<script lang="ts">
  const PHASES = [
    ['Waiting', 'warn', 2],
    ['Starting', 'warn', 6],
    ['Running', 'busy', 10],
    ['Succeeded', 'good', 10],
    ['Failed', 'bad', 10],
  ] as const;
</script>

<p class="caption" aria-hidden="true">
  {#each PHASES as [word, tone, height] (word)}<span data-tone={tone} style:--height="{height}px">{word}</span>{/each}
</p>

<style>
  p {
    display: flex;
    flex-wrap: wrap;
    gap: 0 var(--s2);
  }
  span::before {
    content: '';
    display: inline-block;
    width: 10px;
    height: var(--height);
    margin-right: var(--s1);
    background: var(--fill);
    vertical-align: middle;
  }
</style>
