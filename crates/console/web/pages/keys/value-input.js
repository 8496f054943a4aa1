// The field in which a value is edited, as text or as hex.

import { fromHex, fromText, isText, toHex, toText } from "../../lib/bytes.js";
import { h, update } from "../../lib/dom.js";
import { errorNotice, segmented } from "../../ui/widgets.js";

/** @import { Bytes } from "../../lib/bytes.js" */

const BYTE_ORDER_MARK = "\xef\xbb\xbf";

/**
 * A text field turns every line ending into LF, so only one kind can be put back.
 * @param {Bytes} value
 */
const isEditableText = (value) =>
  isText(value) && !(value.includes("\r") && /\r(?!\n)|(?<!\r)\n/.test(value));

export class ValueInput {
  #area = h("textarea", { class: "mono", rows: 14, spellcheck: "false", "aria-label": "Value" });
  #tools = h("div", "tools");
  #notes = h("div", "stack");
  element = h("div", "stack", this.#tools, this.#area, this.#notes);
  #format = "text";
  #lineEnding = "LF";
  /** Kept outside the field, where it would be invisible and easy to displace. */
  #mark = "";

  /** @param {Bytes} initial */
  constructor(initial) {
    this.#show(initial, isEditableText(initial) ? "text" : "hex");
  }

  /** Returns the value; throws if its hex is invalid. */
  read() {
    const { value } = this.#area;
    if (this.#format === "hex") return fromHex(value);
    return (
      this.#mark + fromText(this.#lineEnding === "LF" ? value : value.replaceAll("\n", "\r\n"))
    );
  }

  /** @param {Bytes} value @param {string} format */
  #show(value, format) {
    if (format === "text" && !isEditableText(value)) {
      throw new Error(
        "This value has control characters, mixed line endings or invalid UTF-8, so edit it as hex.",
      );
    }
    this.#format = format;
    this.#lineEnding = value.includes("\r") ? "CRLF" : "LF";
    this.#mark = value.startsWith(BYTE_ORDER_MARK) ? BYTE_ORDER_MARK : "";
    this.#area.value =
      format === "hex"
        ? toHex(value).replace(/(.{47}) /g, "$1\n")
        : toText(value.slice(this.#mark.length));
    this.#render();
  }

  /** @param {unknown} [error] */
  #render(error) {
    const formats = segmented(
      "Edit as",
      [
        ["text", "Text"],
        ["hex", "Hex"],
      ],
      this.#format,
      (format) => {
        try {
          this.#show(this.read(), format);
        } catch (failure) {
          this.#render(failure);
        }
      },
    );
    const endings = segmented(
      "Line endings",
      [
        ["LF", "LF"],
        ["CRLF", "CRLF"],
      ],
      this.#lineEnding,
      (ending) => {
        this.#lineEnding = ending;
        this.#render();
      },
    );
    const note = [
      `All lines, also pasted ones, are saved with ${this.#lineEnding}.`,
      this.#mark && " The byte order mark is kept.",
    ];
    const showsText = this.#format === "text";
    update(this.#tools, formats, showsText && endings);
    update(this.#notes, showsText && h("small", "", note), errorNotice(error));
  }
}
