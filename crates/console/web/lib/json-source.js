// Parses JSON and keeps the position of each value, so that a message can name its line.

/**
 * A value. `token` is the text of a scalar, or the opening bracket.
 * @typedef {{ offset: number, token: string, fields?: Map<string, Value>, items?: Value[] }} Value
 */

/** White space, and then a string, a word, another character, or the end. */
const TOKEN = /[ \t\r\n]*("[^"\\\n]*(?:\\.[^"\\\n]*)*"|[\w.+-]+|.|$)/sy;
const DEPTH_MAX = 32;

export class JsonSource {
  #text;
  #token = "";
  #offset = 0;

  /** Throws if the text is invalid. @param {string} text */
  constructor(text) {
    this.#text = text;
    this.#advance();
    this.root = this.#value(0);
    if (this.#token) throw this.#unexpected("the end of the file");
  }

  /** @param {number} offset @param {string} cause */
  fault(offset, cause) {
    return new Error(`${this.position(offset)}: ${cause}`);
  }

  /** @param {number} offset */
  position(offset) {
    const lines = this.#text.slice(0, offset).split("\n");
    return `line ${lines.length}, column ${lines[lines.length - 1].length + 1}`;
  }

  /** @param {number} depth @returns {Value} */
  #value(depth) {
    const [offset, token] = [this.#offset, this.#token];
    if (depth > DEPTH_MAX) throw this.fault(offset, "the JSON is nested too deeply");
    if (this.#skip("{")) return { offset, token, fields: this.#fields(depth) };
    if (this.#skip("["))
      return { offset, token, items: this.#list("]", () => this.#value(depth + 1)) };
    this.#scalar();
    return { offset, token };
  }

  /** @param {number} depth */
  #fields(depth) {
    /** @type {Map<string, Value>} */
    const fields = new Map();
    this.#list("}", () => {
      if (!this.#token.startsWith('"')) throw this.#unexpected("a name in double quotes");
      const name = this.#scalar();
      if (fields.has(name)) throw this.fault(this.#offset, `"${name}" appears twice in one object`);
      if (!this.#skip(":")) throw this.#unexpected("a colon");
      fields.set(name, this.#value(depth + 1));
    });
    return fields;
  }

  /** @template T @param {string} end @param {() => T} parseItem @returns {T[]} */
  #list(end, parseItem) {
    if (this.#skip(end)) return [];
    const items = [parseItem()];
    while (this.#skip(",")) items.push(parseItem());
    if (!this.#skip(end)) throw this.#unexpected(`a comma or ${end}`);
    return items;
  }

  #scalar() {
    try {
      const scalar = JSON.parse(this.#token);
      this.#advance();
      return scalar;
    } catch {
      throw this.#unexpected(this.#token === '"' ? "a closing quote" : "a value");
    }
  }

  /** Consumes the token if it is the next one. @param {string} token */
  #skip(token) {
    const isNext = this.#token === token;
    if (isNext) this.#advance();
    return isNext;
  }

  #advance() {
    TOKEN.lastIndex = this.#offset + this.#token.length;
    this.#token = TOKEN.exec(this.#text)?.[1] ?? "";
    this.#offset = TOKEN.lastIndex - this.#token.length;
  }

  /** @param {string} expected */
  #unexpected(expected) {
    const cause = this.#token ? `expected ${expected}` : "the file ends too early; export it again";
    return this.fault(this.#offset, `invalid JSON: ${cause}`);
  }
}
