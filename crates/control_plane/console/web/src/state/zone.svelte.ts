// Whether times are shown in UTC. The choice is remembered in this browser.
import { useUtc } from '../lib/format.ts';

const UTC_ITEM = 'raftsman.utc';

let utc = $state(localStorage.getItem(UTC_ITEM) !== null);
useUtc(() => utc);
addEventListener('storage', () => (utc = localStorage.getItem(UTC_ITEM) !== null));

export const displayZone = {
  get utc(): boolean {
    return utc;
  },
  toggle(): void {
    utc = !utc;
    if (utc) localStorage.setItem(UTC_ITEM, 'true');
    else localStorage.removeItem(UTC_ITEM);
  },
};
