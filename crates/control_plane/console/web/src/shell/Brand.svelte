<!-- The name, and three logs that form a raft. -->
<script lang="ts"></script>

<span class="brand">
  <svg viewBox="0 0 24 22" aria-hidden="true"><path d="M3 4h13M8 11h13M4.5 18h13" /></svg>
  Raftsman
</span>

<style>
  .brand {
    display: inline-flex;
    align-items: center;
    gap: var(--s2);
    color: var(--bar-text);
    font-size: 0.9375rem;
    font-weight: 650;
    letter-spacing: -0.01em;
  }
  svg {
    width: 22px;
    stroke: var(--timber);
    stroke-width: 5;
    stroke-linecap: round;
  }
</style>
