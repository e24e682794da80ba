<!-- A bar that shows how much of something is taken. -->
<script lang="ts">
  const { share, isExhausted }: { share: number; isExhausted?: boolean } = $props();
</script>

<span class="track" data-tone={isExhausted ? 'bad' : share >= 0.9 ? 'warn' : 'busy'}>
  <span style:width="{Math.min(1, share) * 100}%"></span>
</span>

<style>
  .track {
    display: flex;
    height: 6px;
    overflow: hidden;
    border-radius: 3px;
    background: var(--line);
  }
  .track span {
    background: var(--fill);
  }
</style>
