// Keyboard shortcuts. A control declares its key with `aria-keyshortcuts`, and a list marks its rows with `data-row`.
import { connection } from './feed.svelte.ts';

const DISABLED_ITEM = 'raftsman.shortcutsDisabled';

class Keys {
  #enabled = $state(!localStorage.getItem(DISABLED_ITEM));
  /** The user asked for the first row before the rows had arrived. */
  wantsRow = $state(false);

  get enabled(): boolean {
    return this.#enabled;
  }

  set enabled(enabled: boolean) {
    this.#enabled = enabled;
    if (enabled) localStorage.removeItem(DISABLED_ITEM);
    else localStorage.setItem(DISABLED_ITEM, 'true');
  }

  handle(event: KeyboardEvent): void {
    const target = event.target as HTMLElement;
    if (!this.enabled || event.defaultPrevented || event.ctrlKey || event.metaKey || event.altKey) return;
    if (event.key.length !== 1 || target.matches('input, select, textarea') || document.querySelector('dialog[open]'))
      return;
    const row = target.closest('[data-row]');
    if (event.key === 'j' || event.key === 'k') {
      if (row || !connection.busy) moveFocus(row, event.key === 'j' ? 1 : -1);
      else this.wantsRow = true;
    } else {
      const selector = `[aria-keyshortcuts="${CSS.escape(event.key)}"]`;
      const outside = `${selector}:not([data-row] *)`;
      const control = row?.querySelector<HTMLElement>(selector) ?? document.querySelector<HTMLElement>(outside);
      if (!control) return;
      if (control instanceof HTMLInputElement) control.select();
      control.focus({ preventScroll: !(control instanceof HTMLInputElement) });
      control.click();
    }
    event.preventDefault();
  }
}

/** Focuses the neighbour of `current`, or else the first row on the screen. Returns whether there was one. */
export function moveFocus(current: Element | null, step: number): boolean {
  const rows = [...document.querySelectorAll<HTMLElement>('[data-row]')];
  const onScreen = (row: HTMLElement) => {
    const top = Math.max(0, row.closest('[role="log"]')?.getBoundingClientRect().top ?? 0);
    return row.getBoundingClientRect().top >= top;
  };
  const row = current ? rows[rows.indexOf(current as HTMLElement) + step] : rows.find(onScreen);
  (row?.querySelector<HTMLElement>('a.name') ?? row)?.focus({ preventScroll: true });
  row?.scrollIntoView({ block: 'nearest', inline: 'nearest' });
  return row?.contains(document.activeElement) ?? false;
}

export const keys = new Keys();
