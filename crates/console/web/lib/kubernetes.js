// Recognizes the objects that a Kubernetes API server stores.

import { fromText } from "./bytes.js";
import { isJson } from "./json.js";

/** @import { Bytes } from "./bytes.js" */
/** @typedef {{ kind: Bytes, apiVersion: Bytes, namespace: Bytes, name: Bytes }} KubernetesObject */

const PROTOBUF_MAGIC = "k8s\0";

/** Returns the provider that encrypted a value at rest, such as `aescbc`. @param {Bytes} value */
export const encryptionProvider = (value) => /^k8s:enc:(\w+):/.exec(value)?.[1];

/**
 * Identifies an object in protobuf or JSON.
 * @param {Bytes} value @returns {KubernetesObject | undefined}
 */
export function kubernetesObject(value) {
  const object = value.startsWith(PROTOBUF_MAGIC) ? fromProtobuf(value) : fromJson(value);
  return object?.kind && object.apiVersion ? object : undefined;
}

/**
 * Reads `runtime.Unknown`, which holds a `TypeMeta` and the object with its `ObjectMeta`.
 * @param {Bytes} value
 */
function fromProtobuf(value) {
  const envelope = fields(value.slice(PROTOBUF_MAGIC.length));
  const type = fields(envelope[1]);
  const metadata = fields(fields(envelope[2])[1]);
  return { apiVersion: type[1], kind: type[2], name: metadata[1], namespace: metadata[3] };
}

/** @param {Bytes} value */
function fromJson(value) {
  if (!value.includes('"apiVersion"') || !isJson(value)) return undefined;
  const { apiVersion, kind, metadata } = JSON.parse(value);
  // The value was parsed as bytes, so only a `\u` escape yields a character above 255.
  /** @param {unknown} field */
  const bytes = (field) =>
    typeof field === "string" ? field.replace(/[^\0-\xff]+/g, fromText) : "";
  return {
    apiVersion: bytes(apiVersion),
    kind: bytes(kind),
    name: bytes(metadata?.name),
    namespace: bytes(metadata?.namespace),
  };
}

/**
 * Returns a message's length-delimited fields 1 to 3 by number, up to any malformed one.
 * @param {Bytes} message
 */
function fields(message) {
  const found = ["", "", "", ""];
  let offset = 0;
  const varint = () => {
    let number = 0;
    for (let shift = 0; shift < 70 && offset < message.length; shift += 7) {
      const byte = message.charCodeAt(offset++);
      number += (byte & 127) * 2 ** shift;
      if (byte < 128) break;
    }
    return number;
  };
  while (offset < message.length) {
    const tag = varint();
    const length = varint();
    if (tag % 8 === 0) continue;
    if (tag % 8 !== 2) break;
    if (tag < found.length * 8) found[tag >> 3] = message.slice(offset, offset + length);
    offset += length;
  }
  return found;
}
