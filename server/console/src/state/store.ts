// A value outside the tree of components, which renders its readers again when it changes.

import { useLayoutEffect, useState } from "preact/hooks";

export class Store<T> {
  private readonly readers = new Set<() => void>();

  constructor(public value: T) {}

  set(value: T): void {
    this.value = value;
    for (const reader of [...this.readers]) reader();
  }

  /** Returns the function that ends the subscription. */
  subscribe(reader: () => void): () => void {
    this.readers.add(reader);
    return () => this.readers.delete(reader);
  }
}

export function useStore<T>(store: Store<T>): T {
  const [, setSeen] = useState(store.value);
  useLayoutEffect(() => {
    const read = () => setSeen(() => store.value);
    read();
    return store.subscribe(read);
  }, [store]);
  return store.value;
}
