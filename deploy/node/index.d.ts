/** Definitions in the format of RabbitMQ's export, or the path of a JSON file with them. */
export type Definitions = string | URL | object

/** The context of a test in node:test or in Vitest. */
export type TestContext =
  | { after(hook: () => unknown): void, diagnostic(message: string): void, signal: AbortSignal }
  | { onTestFinished(hook: () => any): void, onTestFailed(hook: () => any): void }

export interface Options {
  /** Further protocols and plugins, such as `['kafka', 'mqtt']`. */
  enable?: string | readonly string[]
  /** Loaded at the start, and into each new virtual host. */
  definitions?: Definitions
  /** Settings of rabbitmq.conf, such as `{ consumer_timeout: 60000 }`. */
  config?: Record<string, string | number | boolean>
  /** Stops the broker when this test ends, and shows the log if the test has failed. */
  test?: TestContext
  /** The path of another Leveret binary than the one in this package. */
  binary?: string
}

export interface FaultRule {
  on: 'publish' | 'deliver' | 'ack' | 'connect'
  do: 'nack' | 'return' | 'close-channel' | 'delay-confirm' | 'drop-before-confirm' | 'block' | 'cancel-consumer' |
    'drop-connection' | 'freeze' | 'redeliver' | 'refuse'
  /** A regular expression for the routing key, the queue or the user. */
  match?: string
  /** The number of matching events that pass before the first fault. */
  skip?: number
  /** The number of faults. The default is no limit. */
  times?: number
  /** The duration of the action. */
  ms?: number
}

export interface URLs {
  amqp: string
  http: string
  metrics: string
  stream?: string
  /** The bootstrap server, as HOST:PORT. */
  kafka?: string
  mqtt?: string
  stomp?: string
  'web-mqtt'?: string
  'web-stomp'?: string
}

/** A namespace for queues, exchanges, policies and fault rules. */
export interface VirtualHost {
  readonly broker: Broker
  readonly name: string
  /** The AMQP URL of this virtual host. */
  readonly url: string
  /** Creates the queues, exchanges, bindings, policies and schedules of the definitions in this virtual host. */
  loadDefinitions(definitions: Definitions): Promise<void>
  /** Returns the number of messages in a queue, including unacknowledged and scheduled ones. */
  queueLength(queue: string): Promise<number>
  setFault(name: string, rule: FaultRule): Promise<void>
  /** Deletes a fault rule, which also ends its running action. */
  clearFault(name: string): Promise<void>
  /** Deletes the virtual host with its messages, and closes its connections. */
  stop(): Promise<void>
}

/** A running broker. The methods of VirtualHost apply to its virtual host "/". */
export interface Broker extends VirtualHost {
  readonly urls: URLs
  /** Creates a virtual host that has only the definitions given to start(), or returns the existing one of a name. */
  vhost(options?: Pick<Options, 'test'> | string): Promise<VirtualHost>
  /**
   * Advances the clock of all virtual hosts, and returns the new time. Before each timer, consumers get consumerWait
   * milliseconds of real time to acknowledge a delivery. The default is 1,000.
   */
  advanceClock(milliseconds: number, consumerWait?: number): Promise<Date>
  /** Calls the HTTP API as guest, and returns the decoded response. The path follows "/api/". */
  api(method: string, path: string, body?: unknown): Promise<any>
  /** Returns the last 1,000 lines of the broker's log. */
  log(): string
  /** Stops the broker, which discards its messages. */
  stop(): Promise<void>
}

/** Starts a broker in memory, on free ports. */
export function start(options?: Options): Promise<Broker>
