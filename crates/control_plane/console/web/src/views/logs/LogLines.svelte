<!-- Draws the visible log lines. It stays at the end until the user scrolls away or a line is linked. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { Virtualizer } from 'virtua/svelte';
  import type { LogSource } from '../../api/types.ts';
  import AnsiText from '../../components/AnsiText.svelte';
  import { dateTime, timeOfDay } from '../../lib/format.ts';
  import { indexAt, type Line } from '../../lib/logBuffer.ts';
  import { router } from '../../state/router.svelte.ts';
  import { narrow } from '../../state/screen.ts';

  interface Props {
    lines: readonly Line[];
    query: string;
    label: (source: LogSource) => string;
    wraps: boolean;
    live: boolean;
    /** The width of the labels, in characters. */
    labelWidth: number;
    pods: string[];
  }
  const { lines, query, label, wraps, live, labelWidth, pods }: Props = $props();

  // A Pod keeps its colour for as long as the logs are open. Red means that its container failed.
  const COLOURS = ['--blue', '--magenta', '--cyan', '--muted'];
  const colour = ({ pod, exitCode }: LogSource) =>
    `var(${exitCode ? '--red' : COLOURS[pods.indexOf(pod) % COLOURS.length]})`;

  let list = $state.raw<Virtualizer<Line>>();
  let box: HTMLElement;
  const at = $derived(router.param('at'));
  let following = $state(!router.param('at'));
  /** The link that has been scrolled to, and the first visible line, which stays in place when others come and go. */
  let reached = '';
  let anchor: { index: number; line?: Line } | undefined;
  let lastOffset = 0;

  $effect(() => {
    const view = list;
    if (!view) return;
    const [all, target] = [lines, at];
    if (following && !target) untrack(stayAtEnd);
    else untrack(() => keepPlace(view, all, target));
  });

  function stayAtEnd() {
    if (following) box.scrollTop = box.scrollHeight;
  }

  // The height of the list changes as its lines are measured.
  $effect(() => {
    const observer = new ResizeObserver(() => requestAnimationFrame(() => box && stayAtEnd()));
    for (const element of [box, ...box.children]) observer.observe(element);
    return () => observer.disconnect();
  });

  function keepPlace(view: Virtualizer<Line>, all: readonly Line[], target: string) {
    if (!target) reached = '';
    if (target !== reached) {
      const index = indexAt(all, target);
      // The line may still be on its way.
      if (index < all.length) reached = target;

      following = false;
      anchor = undefined;
      view.scrollToIndex(Math.min(index, all.length - 1), { align: 'center' });
    } else if (anchor?.line && all[anchor.index] !== anchor.line) {
      const index = indexAt(all, anchor.line.time);
      anchor.index = Math.max(index, all.indexOf(anchor.line, index));
      view.scrollToIndex(anchor.index, { align: target ? 'center' : 'start' });
    }
  }

  function onscroll(offset: number) {
    const distance = box.scrollHeight - box.clientHeight - offset;
    if (distance < 4 && offset > lastOffset && !at) following = true;
    else if (distance > 24 && offset < lastOffset) following = false;
    lastOffset = offset;
    const index = list?.findItemIndex(offset + (at ? box.clientHeight / 2 : 4)) ?? 0;
    anchor = { index, line: lines[index] };
  }

  // Arrow and page keys scroll the logs as soon as they are opened.
  function takeFocus(element: HTMLElement) {
    if (document.activeElement?.matches('main, body')) element.focus({ preventScroll: true });
  }

  function follow() {
    router.replace({ at: undefined });
    [reached, following] = ['', true];
    box.focus();
  }
</script>

<div class="frame" style:--source-width="{labelWidth}ch">
  <!-- svelte-ignore a11y_no_noninteractive_tabindex (it scrolls, so the keyboard must reach it) -->
  <div
    bind:this={box}
    class={['log card', { wraps }]}
    role="log"
    aria-label="Logs"
    aria-live="off"
    tabindex="0"
    {@attach takeFocus}
    onwheel={(event) => {
      if (event.deltaY < 0 && box.scrollTop > 0) following = false;
    }}
  >
    <Virtualizer bind:this={list} data={lines} getKey={(line) => line.id} itemSize={20} {onscroll}>
      {#snippet children(line)}
        {const time = $derived(Date.parse(line.time))}
        {const source = $derived(label(line.source))}
        <div
          class={['line', { linked: line.time === at }]}
          style:--pod={source ? colour(line.source) : undefined}
          data-row
        >
          <a class="name" href={router.with({ at: line.time, q: undefined })} title={dateTime(time)} tabindex="-1">
            {narrow.current ? source || timeOfDay(time) : timeOfDay(time, 'millisecond')}
          </a>
          {#if source && !narrow.current}<span
              class="source clip"
              title="{line.source.pod}{line.source.exitCode ? `, exit ${line.source.exitCode}` : ''}"
            >
              {source}
            </span>{/if}
          <span class="text"><AnsiText text={line.text} style={line.style} {query} /></span>
        </div>
      {/snippet}
    </Virtualizer>
  </div>
  {#if !following}
    <button class="button" aria-keyshortcuts="f" onclick={follow}>
      {live ? 'Follow new lines' : 'Go to the end'} <kbd class="wide-only" aria-hidden="true">f</kbd>
    </button>
  {/if}
</div>

<style>
  .frame {
    position: relative;
    flex: 1;
    min-height: 18rem;
  }
  .log {
    position: absolute;
    inset: 0;
    overflow: auto;
    font: var(--text-s) / 1.25rem var(--mono);
  }
  .log:focus-visible {
    outline-width: 1px;
    outline-offset: -1px;
  }
  .line {
    display: flex;
    gap: var(--s3);
    padding: 0 var(--s3);
    scroll-margin: 2.5rem 0;
  }
  .line:hover,
  .line:focus-within {
    background: var(--sunken);
  }
  .line.linked {
    background: var(--sunken);
    box-shadow: inset 4px 0 var(--accent);
  }
  a,
  .source {
    flex: none;
    align-self: start;
    color: var(--muted);
    font-weight: 400;
    user-select: none;
  }
  .source {
    color: var(--pod);
    min-width: var(--source-width);
    max-width: 24ch;
  }
  .text {
    min-width: 0;
    white-space: pre;
  }
  .wraps .text {
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
  button {
    position: absolute;
    right: var(--s5);
    bottom: var(--s4);
    border-radius: 1rem;
    box-shadow: 0 4px 16px var(--shadow);
  }
  @media (width < 760px) {
    .line {
      gap: var(--s2);
      padding: 0 var(--s2);
    }
    .wraps .line {
      display: block;
      padding-left: var(--s5);
      text-indent: calc(-1 * var(--s4));
    }
    a {
      color: var(--pod, var(--muted));
    }
  }
</style>
