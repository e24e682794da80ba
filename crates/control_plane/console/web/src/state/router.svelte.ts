// The current URL, and navigation without page loads.
import { parseRoute, withParams, type Params } from '../lib/routes.ts';

class Router {
  pathname = $state(location.pathname);
  search = $state(location.search);
  route = $derived(parseRoute(this.pathname));
  /** Where the page was scrolled to when the user left the entry that they have come back to. */
  savedScroll = 0;

  /** A parameter of the query, or an empty string. */
  param(name: string): string {
    return new URLSearchParams(this.search).get(name) ?? '';
  }

  params<Name extends string>(...names: Name[]): Record<Name, string> {
    return Object.fromEntries(names.map((name) => [name, this.param(name)])) as Record<Name, string>;
  }

  /** The current URL with other parameters. */
  with(params: Params): string {
    return withParams(this.pathname + this.search, params);
  }

  go(href: string): void {
    if (href === this.pathname + this.search) return;
    history.replaceState({ scroll: scrollY }, '');
    history.pushState(null, '', href);
    this.sync();
  }

  /** Changes parameters without a new history entry. */
  replace(params: Params): void {
    history.replaceState(null, '', this.with(params));
    this.sync();
  }

  sync(): void {
    this.savedScroll = (history.state as { scroll?: number } | null)?.scroll ?? 0;
    this.pathname = location.pathname;
    this.search = location.search;
  }

  /** Follows a plain click on a link of the console. Other clicks, such as for a new tab, are left to the browser. */
  intercept(event: MouseEvent): void {
    if (event.defaultPrevented || event.button || event.metaKey || event.ctrlKey || event.shiftKey || event.altKey) {
      return;
    }
    const href = (event.target as Element).closest('a')?.getAttribute('href');
    if (!href?.startsWith('/ui/')) return;
    event.preventDefault();
    this.go(href);
  }
}

export const router = new Router();
