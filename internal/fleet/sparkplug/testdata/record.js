// Prints messages that Eclipse Tahu's library sparkplug-payload (EPL-2.0) has encoded. Their values are made up.
//
//   npm install --prefix /tmp/tahu sparkplug-payload@1.0.3
//   export NODE_PATH=/tmp/tahu/node_modules
//   node record.js 12 > random.jsonl    # births and data, with the tags that the library decodes from them
//   node record.js > sparkplug.jsonl    # the manual's recording, for the module's folder testdata
const library = require('sparkplug-payload').get('spBv1.0');
const { Payload } = require('sparkplug-payload/lib/sparkplugPayloadProto').org.eclipse.tahu.protobuf;
const Long = require('long');

const start = Date.parse('2027-02-09T09:00:00Z');
const hex = (bytes) => Buffer.from(bytes).toString('hex');
const print = (line) => console.log(JSON.stringify(line));
const quality = (value) => ({ engUnit: { type: 'String', value: 'x' }, Quality: { type: 'Int32', value } });
const instance = (metrics) => ({ templateRef: 'Drive', isDefinition: false, metrics });

// The library always writes types. Sparkplug 3.0 leaves them out of data, and the names that have an alias.
function lean(bytes) {
  const strip = (metrics) => metrics.forEach((m) => {
    delete m.datatype;
    if (Object.hasOwn(m, 'alias')) delete m.name;
    if (m.templateValue) strip(m.templateValue.metrics);
  });
  const payload = Payload.decode(bytes);
  strip(payload.metrics);
  return Payload.encode(payload).finish();
}

function sample() {
  const bdSeq = { name: 'bdSeq', type: 'UInt64', value: 4 };
  const cooler = (value) => ({ name: 'Cooler', alias: 2, type: 'Int16', value });
  [
    ['NBIRTH/line1', bdSeq, { name: 'Node Control/Rebirth', type: 'Boolean', value: false }, { name: 'Batch', alias: 1, type: 'String', value: 'A17' }],
    ['DBIRTH/line1/Oven 1.2', cooler(3), { name: 'Fan', alias: 3, type: 'Template', value: instance([{ name: 'RPM', type: 'Float', value: 900.1 }]) }],
    ['DDATA/line1/Oven 1.2', cooler(-18)],
    ['NDEATH/line1', bdSeq],
  ].forEach(([topic, ...metrics], seq) => {
    const timestamp = start + 60000 * seq;
    const bytes = library.encodePayload({ timestamp, metrics, seq });
    print({ topic: `spBv1.0/hall/${topic}`, tst: new Date(timestamp), hex: hex(topic.includes('DATA') ? lean(bytes) : bytes) });
  });
}

let seed = 1;
const below = (n) => (seed = seed * 48271 % 2147483647) % n;
const pick = (...list) => list[below(list.length)];
const int32 = () => pick(pick(0, -1, 2 ** 31 - 1, -(2 ** 31)), below(65536) << 16 | below(65536));
const real = () => pick(pick(0, NaN, -Infinity), int32() / 100, int32() * 10 ** (below(60) - 40));
const text = () => pick('', 'A17', 'Größe "1"\n', '😀\0');
const values = {
  Int8: () => int32() >> 24, Int16: () => int32() >> 16, Int32: int32, Int64: () => new Long(int32(), int32()),
  UInt8: () => int32() >>> 24, UInt16: () => int32() >>> 16, UInt32: () => int32() >>> 0, UInt64: () => new Long(int32(), int32(), true),
  Float: real, Double: real, Boolean: () => pick(true, false), DateTime: () => start + int32(),
  String: text, Text: text, UUID: text, Bytes: () => Buffer.from(text()),
};

let serial = 0;
const shape = (types) => types.map((type) => ({
  name: `m${serial}`, alias: pick(serial, serial++, undefined), type,
  members: type === 'Template' && shape([pick(...Object.keys(values)), pick('Int16', 'Int16', 'Double', 'Float', 'Template')]),
}));
const fill = (metrics) => metrics.map((m) => m.members ? { ...m, value: instance(fill(m.members)) } : {
  ...m, value: below(12) ? values[m.type]() : null, timestamp: pick(undefined, start + int32()),
  isHistorical: pick(undefined, false, true), properties: below(5) ? undefined : quality(pick(192, 192, 0, 500)),
});

// A tag is its name, type, value, milliseconds, and whether it is historical.
const tags = (metrics, prefix) => metrics.filter((m) => m.type !== 'Bytes').flatMap((m) => {
  if (m.type === 'Template') return tags(m.value.metrics, `${prefix}${m.name}/`);
  const isNull = m.value === null || m.properties && m.properties.Quality.value !== 192 || typeof m.value === 'number' && !isFinite(m.value);
  const value = m.type === 'UInt32' ? m.value >>> 0 : m.value; // the library decodes it with a sign
  return [[prefix + m.name, m.type, isNull ? null : value, m.timestamp ?? start, !!m.isHistorical].map(String)];
});

function random(births) {
  for (let i = 0; i < births; i++) {
    const metrics = shape([...Object.keys(values), 'Template']);
    for (const birth of [true, false]) {
      const bytes = library.encodePayload({ timestamp: start, metrics: fill(metrics) });
      print({ birth, hex: hex(birth ? bytes : lean(bytes)), tags: tags(library.decodePayload(bytes).metrics, '') });
    }
  }
}

process.argv[2] ? random(Number(process.argv[2])) : sample();
