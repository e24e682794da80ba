// The types of the scripts that hooks.py adds to the site: search-index.js and lunr.js.

/** `Section` of document.py. */
interface SourceSection {
  level: number;
  heading: string;
  anchor: string;
  blocks: string[];
  code: string[];
  keys: string[];
}

interface SourcePage {
  url: string;
  group: string;
  title: string;
  description: string;
  weight: number;
  /** The first has the page's own heading. */
  sections: [SourceSection, ...SourceSection[]];
}

interface SearchIndex {
  pages: SourcePage[];
  stopWords: string[];
  /** The keys and the values are lists of phrases, separated by commas. */
  synonyms: Record<string, string>;
}

interface Window {
  searchIndex: SearchIndex;
}

interface LunrToken {
  toString(): string;
}

declare const lunr: {
  Token: new (text: string) => LunrToken;
  stemmer(token: LunrToken): LunrToken;
};
