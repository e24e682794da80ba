// Ranks the manual's pages for a query. hooks.py writes the input, with the settings of mkdocs.yml.
//
// A query becomes clauses: one for each word with its synonyms, and one for each pair of neighbouring words. A page's score is
// the BM25 score of the whole page plus that of its best section, plus bonuses for its title and its line in the contents.
// Lunr supplies only the stemmer: its own index has no phrases, and takes seconds to build for this much text.
/* global lunr */
/* exported Search */
'use strict';

/**
 * @typedef {'title' | 'description' | 'heading' | 'text' | 'code' | 'key'} FieldKind
 * @typedef {SourceSection & { page: SourcePage, length: number }} Section
 * @typedef {SourcePage | Section} Unit What gets a score.
 * @typedef {{ section: Section, kind: FieldKind, length: number }} Field
 * @typedef {{ term: string, parts: string[], form: string, isFlag: boolean }} Word
 * @typedef {{ terms: string[], weight: number, forms?: Set<string> }} Phrase With `forms`, only those words match.
 * @typedef {{ isPair: boolean, phrases: Phrase[] }} Clause
 * @typedef {{ text: string, isMatch?: boolean }} Piece
 * @typedef {{ url: string, group: string, title: string, excerpt: Piece[] }} SearchResult
 */

/**
 * @typedef {object} Match
 * @property {boolean} isPair
 * @property {number} importance
 * @property {Set<SourcePage>} pages
 * @property {Set<SourcePage>} titled The pages whose title matches.
 * @property {Map<Unit, number>} counts
 * @property {(unit: Unit, relativeLength: number) => number} value
 */

const MAX_RESULTS = 12;
const EXCERPT_LENGTH = 200;
/** A flag, or a word. */
const WORD = /(?<![\w-])--[a-z][a-z\d-]*|[\p{L}\d_]+/giu;
/** The boundaries in `--max-memory`, `JOB_NAME`, `backoffLimit` and `OOMKilled`, but not in `GPUs`. */
const BOUNDARY = /[-_]+|(?<=[a-z]{2})(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z]{2})/;
/** Such as `every 10 minutes` or `each Monday`. */
const INTERVAL = /\b(every|each) (\w+ )?(sec(ond)?|min(ute)?|hour|\w*day|night|morning|week|month|year)s?\b/gi;
/** Where the stemmer joins different words, or separates the forms of one. */
const STEMS = new Map([
  ['added', 'add'],
  ['adding', 'add'],
  ['https', 'https'],
  ['limitations', 'limitation'],
  ['ran', 'run'],
  ['terminal', 'terminal'],
  ['terminals', 'terminal'],
]);
/** What a match is worth, relative to one of the typed word. */
const WEIGHT = { inflection: 0.65, synonym: 0.75, guess: 0.7, pair: 0.5 };
/**
 * What a match outside the text adds. A match in the text adds less than 1 for the page, and as much for the section.
 * @type {Partial<Record<FieldKind, number>>}
 */
const BONUS = { title: 1.3, description: 0.7, heading: 0.6, key: 0.2 };
/**
 * What an occurrence counts, if not 1. Examples name much that they are not about, and a table's keys are also in its text.
 * @type {Partial<Record<FieldKind, number>>}
 */
const COUNT = { code: 0.3, key: 0 };
/** Without a limit, an incidental word such as `specific` would decide the result. */
const MAX_RARITY = 2;
/** The importance of a word that is in no page's title or description. In `automatic backups`, only one word is the subject. */
const INCIDENTAL = 0.65;

/**
 * BM25's term frequency, between 0 and 1.
 * @param {number} count
 * @param {number} relativeLength
 */
function saturate(count, relativeLength) {
  return count / (count + 1.8 * (0.6 + 0.4 * relativeLength));
}

/**
 * Rewrites what would lose its meaning as separate words, or without its stop words.
 * @param {string} query
 */
function normalize(query) {
  return query
    .replace(/\bcan['’]?t\b/gi, 'cannot')
    .replace(/\w+n['’]t\b/gi, 'not')
    .replace(INTERVAL, 'cron schedule')
    .replace(/\blog(ging)? in$/i, 'login');
}

/** @param {string} word */
function stem(word) {
  const lower = word.toLowerCase();
  return STEMS.get(lower) ?? lunr.stemmer(new lunr.Token(lower)).toString();
}

/**
 * Unlike its stem, this tells `containers` from `contains`.
 * @param {string} word
 */
function singular(word) {
  return word.toLowerCase().replace(/s$/, '');
}

/**
 * Whether one inserted, deleted, replaced or swapped letter turns one word into the other.
 * @param {string} typed
 * @param {string} word
 */
function isTypo(typed, word) {
  if (Math.abs(typed.length - word.length) > 1) return false;
  let same = 0;
  while (same < typed.length && typed[same] === word[same]) same++;
  const left = typed.slice(same);
  const right = word.slice(same);
  const isSwap = left[0] === right[1] && left[1] === right[0] && left.slice(2) === right.slice(2);
  return isSwap || left.slice(1) === right.slice(1) || left.slice(1) === right || left === right.slice(1);
}

class Search {
  #stopWords;
  /** @type {{ phrase: string[], meanings: string[][] }[]} */
  #synonyms = [];
  /** @type {Section[]} */
  #sections = [];
  /** @type {Map<SourcePage, number>} */
  #pageLengths = new Map();
  /**
   * Caches `#analyze`. Its keys are also the vocabulary for completions and typos.
   * @type {Map<string, Word>}
   */
  #words = new Map();
  /**
   * All text is one sequence of terms. These are each term's positions, and the field and the word at each position.
   * @type {Map<string, Set<number>>}
   */
  #positions = new Map();
  /** @type {Field[]} */
  #fields = [];
  /** @type {string[]} */
  #forms = [];

  /** @param {SearchIndex} index */
  constructor({ pages, stopWords, synonyms }) {
    this.#stopWords = new Set(stopWords);
    for (const page of pages) {
      const start = this.#fields.length;
      for (const source of page.sections) {
        const section = { ...source, page, length: 0 };
        this.#sections.push(section);
        if (source === page.sections[0]) {
          this.#add(section, 'title', page.title);
          this.#add(section, 'title', source.heading);
          this.#add(section, 'description', page.description);
          this.#add(section, 'description', page.group);
        } else {
          this.#add(section, 'heading', source.heading);
        }
        for (const block of source.blocks) this.#add(section, 'text', block);
        for (const block of source.code) this.#add(section, 'code', block);
        for (const key of source.keys) this.#add(section, 'key', key);
      }
      this.#pageLengths.set(page, this.#fields.length - start);
    }
    /** @param {string} list */
    const phrases = (list) => list.split(',').map((phrase) => this.#terms(phrase));
    for (const [typed, meant] of Object.entries(synonyms)) {
      for (const phrase of phrases(typed)) this.#synonyms.push({ phrase, meanings: phrases(meant) });
    }
  }

  /**
   * A word's own term, and the terms of its parts. A stop word has no parts.
   * @param {string} word
   * @returns {Word}
   */
  #analyze(word) {
    const cached = this.#words.get(word);
    if (cached) return cached;
    const parts = word.split(BOUNDARY).filter((part) => part && !this.#stopWords.has(part.toLowerCase()));
    const analyzed = { term: stem(word), parts: parts.map(stem), form: singular(word), isFlag: word.startsWith('--') };
    this.#words.set(word, analyzed);
    return analyzed;
  }

  /**
   * @param {Section} section
   * @param {FieldKind} kind
   * @param {string} text
   */
  #add(section, kind, text) {
    const field = { section, kind, length: 0 };
    /** @param {string} term */
    const post = (term) => {
      if (!this.#positions.has(term)) this.#positions.set(term, new Set());
      this.#positions.get(term)?.add(this.#fields.length);
    };
    for (const word of text.match(WORD) ?? []) {
      const { term, parts, form, isFlag } = this.#analyze(word);
      if (parts.length || isFlag) post(term);
      for (const part of parts) {
        post(part);
        this.#fields.push(field);
        this.#forms.push(form);
        field.length++;
      }
    }
    // The gap ends every phrase.
    this.#fields.push(field);
    this.#forms.push('');
    section.length += field.length;
  }

  /** @param {string} text */
  #terms(text) {
    return (text.match(WORD) ?? []).flatMap((word) => {
      const { term, parts, isFlag } = this.#analyze(word);
      const isWhole = isFlag ? this.#positions.has(term) : parts.length > 1 && this.#isKnown(term);
      return isWhole ? [term] : parts;
    });
  }

  /** @param {string} term */
  #isKnown(term) {
    return this.#positions.has(term) || this.#synonyms.some(({ phrase }) => phrase.includes(term));
  }

  /**
   * The terms of the words that an unknown word begins, or else of those that it misspells.
   * @param {string} typed
   */
  #guesses(typed) {
    const known = [...this.#words].filter(([, { term }]) => this.#positions.has(term));
    let close = known.filter(([word]) => word.toLowerCase().startsWith(typed));
    if (!close.length && typed.length > 3) close = known.filter(([word]) => isTypo(typed, word.toLowerCase()));
    return [...new Set(close.map(([, { term }]) => term))];
  }

  /**
   * A clause matches any of its phrases.
   * @param {string} query
   * @returns {Clause[]}
   */
  #clauses(query) {
    const terms = this.#terms(query);
    const words = query.match(WORD) ?? [];
    const forms = new Set(words.map(singular));
    /** @type {Clause[]} */
    const clauses = terms.map((term) => ({
      isPair: false,
      phrases: [
        { terms: [term], weight: 1, forms },
        { terms: [term], weight: WEIGHT.inflection },
      ],
    }));
    for (const word of words) {
      const { term } = this.#analyze(word);
      if (this.#isKnown(term) || /^\d+$/.test(word)) continue;
      const guesses = this.#guesses(word.toLowerCase()).map((guess) => ({ terms: [guess], weight: WEIGHT.guess }));
      clauses[terms.indexOf(term)]?.phrases.push(...guesses);
    }
    const neighbours = terms.slice(1).map((_, index) => terms.slice(index, index + 2));
    const pairs = neighbours.map((pair) => ({
      isPair: true,
      phrases: [
        { terms: pair, weight: 1 },
        { terms: pair.toReversed(), weight: WEIGHT.guess },
      ],
    }));
    for (const start of words.keys()) {
      // The manual may write two words as one, as in `quickstart`.
      const parts = words.slice(start, start + 2);
      const joined = stem(parts.join(''));
      if (parts.length < 2 || !this.#positions.has(joined)) continue;
      for (const part of parts) clauses[terms.indexOf(stem(part))]?.phrases.push({ terms: [joined], weight: 1 });
    }
    for (const start of terms.keys()) {
      for (const { phrase, meanings } of this.#synonyms) {
        if (!phrase.length || !phrase.every((term, offset) => terms[start + offset] === term)) continue;
        const phrases = meanings.map((meaning) => ({ terms: meaning, weight: WEIGHT.synonym }));
        const end = start + phrase.length;
        for (const clause of [...clauses.slice(start, end), ...pairs.slice(start, end - 1)])
          clause.phrases.push(...phrases);
      }
    }
    return [...clauses, ...pairs];
  }

  /**
   * The best of the clause's phrases at each position where one starts.
   * @param {Clause} clause
   */
  #occurrences(clause) {
    /** @type {Map<number, Phrase>} */
    const found = new Map();
    for (const phrase of clause.phrases.toSorted((first, second) => first.weight - second.weight)) {
      for (const start of this.#positions.get(phrase.terms[0] ?? '') ?? []) {
        if (phrase.forms && !phrase.forms.has(this.#forms[start] ?? '')) continue;
        if (phrase.terms.every((term, offset) => this.#positions.get(term)?.has(start + offset)))
          found.set(start, phrase);
      }
    }
    return found;
  }

  /**
   * How well the clause matches each page and section.
   * @param {Clause} clause
   * @returns {Match}
   */
  #match(clause) {
    /** @type {Map<Unit, number>} */
    const counts = new Map();
    /** @type {Map<Unit, number>} */
    const bonuses = new Map();
    /** @type {Set<SourcePage>} */
    const pages = new Set();
    /** @type {Set<SourcePage>} */
    const titled = new Set();
    let isSubject = false;
    for (const [start, { terms, weight }] of this.#occurrences(clause)) {
      const field = this.#fields[start];
      if (!field) continue;
      const { section, kind, length } = field;
      pages.add(section.page);
      if (kind === 'title') titled.add(section.page);
      const describesPage = kind === 'title' || kind === 'description';
      isSubject ||= describesPage;
      const count = weight * (COUNT[kind] ?? 1);
      for (const unit of [section.page, section]) counts.set(unit, (counts.get(unit) ?? 0) + count);
      if (!BONUS[kind]) continue;
      // A title that says nothing else is the better match.
      const share = kind === 'description' ? 1 : 0.5 + (0.5 * terms.length) / Math.max(length, terms.length);
      const unit = describesPage ? section.page : section;
      bonuses.set(unit, Math.max(bonuses.get(unit) ?? 0, BONUS[kind] * weight * share));
    }
    const rarity = Math.min(MAX_RARITY, Math.log(1.5 + this.#pageLengths.size / (pages.size + 1)));
    const wordWeight = isSubject ? 1 : INCIDENTAL;
    /** @type {Match['value']} */
    const value = (unit, relativeLength) => saturate(counts.get(unit) ?? 0, relativeLength) + (bonuses.get(unit) ?? 0);
    return {
      isPair: clause.isPair,
      importance: rarity * (clause.isPair ? WEIGHT.pair : wordWeight),
      pages,
      titled,
      counts,
      value,
    };
  }

  /**
   * @param {string} query
   * @returns {SearchResult[]}
   */
  find(query) {
    const clauses = this.#clauses(normalize(query));
    const matches = clauses.map((clause) => this.#match(clause)).filter((match) => match.pages.size);
    /** @param {(match: Match) => number} value */
    const sum = (value) => matches.reduce((total, match) => total + match.importance * value(match), 0);
    /**
     * The share of the query that a section has. Pages get no such factor, because a long one has every word somewhere.
     * @param {Section} section
     */
    const coverage = (section) =>
      sum((match) => Number(!match.isPair && match.counts.has(section))) / sum((match) => Number(!match.isPair));
    /** @type {Match['value']} */
    const score = (unit, relativeLength) => sum((match) => match.value(unit, relativeLength));

    /** @type {Map<SourcePage, { section: Section, sectionScore: number }>} */
    const best = new Map();
    for (const section of this.#sections) {
      const relativeLength = (section.length * this.#sections.length) / this.#fields.length;
      const sectionScore = score(section, relativeLength) * coverage(section);
      if (sectionScore > (best.get(section.page)?.sectionScore ?? 0)) best.set(section.page, { section, sectionScore });
    }
    const ranked = [...best].map(([page, { section, sectionScore }]) => {
      const length = this.#pageLengths.get(page) ?? 0;
      const pageScore = score(page, (length * this.#pageLengths.size) / this.#fields.length);
      const isAboutPage = matches.every((match) => match.isPair || match.titled.has(page));
      return {
        section: isAboutPage ? { ...page.sections[0], page } : section,
        total: (pageScore + sectionScore) * page.weight,
      };
    });
    ranked.sort((first, second) => second.total - first.total);

    const terms = new Set(clauses.flatMap((clause) => clause.phrases.flatMap((phrase) => phrase.terms)));
    return ranked.slice(0, MAX_RESULTS).map(({ section }) => this.#result(section, terms));
  }

  /**
   * @param {SourceSection & { page: SourcePage }} section
   * @param {Set<string>} terms
   * @returns {SearchResult}
   */
  #result(section, terms) {
    const { page } = section;
    const [{ heading, anchor }] = page.sections;
    const isTop = section.anchor === anchor;
    return {
      url: isTop ? page.url : `${page.url}#${section.anchor}`,
      group: page.group,
      title: isTop ? heading : `${heading} › ${section.heading}`,
      excerpt: this.#excerpt([...section.blocks, ...section.code], terms),
    };
  }

  /**
   * The part of a section around the most matches, as pieces that match or do not.
   * @param {string[]} blocks
   * @param {Set<string>} terms
   * @returns {Piece[]}
   */
  #excerpt(blocks, terms) {
    const candidates = blocks.map((text) => {
      const words = [...text.matchAll(WORD)].filter(([word]) => {
        const { term, parts } = this.#analyze(word);
        return terms.has(term) || parts.some((part) => terms.has(part));
      });
      return { text, words, distinct: new Set(words.map(([word]) => this.#analyze(word).term)).size };
    });
    if (!candidates.length) return [];
    const { text, words } = candidates.reduce((best, next) => (next.distinct > best.distinct ? next : best));
    const start = text.lastIndexOf(' ', (words[0]?.index ?? 0) - EXCERPT_LENGTH / 3) + 1;
    const end = `${text} `.indexOf(' ', Math.min(start + EXCERPT_LENGTH, text.length));

    /** @type {Piece[]} */
    const pieces = [{ text: start ? '… ' : '' }];
    let done = start;
    for (const word of words.filter(({ index }) => index < end)) {
      pieces.push({ text: text.slice(done, word.index) }, { text: word[0], isMatch: true });
      done = word.index + word[0].length;
    }
    return [...pieces, { text: text.slice(done, end) + (end < text.length ? ' …' : '') }];
  }
}
