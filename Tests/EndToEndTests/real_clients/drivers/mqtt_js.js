// MQTT.js, which reconnects by default. `support.real_clients` describes the interface.
const fs = require("fs");
const readline = require("readline");
const mqtt = require("mqtt");

const [host, port, ca, username, password, filter, clientId] = process.argv.slice(2);
const session = clientId ? { clientId, clean: false } : {};
const client = mqtt.connect({ protocol: "mqtts", host, port, ca: fs.readFileSync(ca), username, password, ...session });

client.on("connect", () => console.log("connected"));
client.on("error", (error) => console.error(error.message));
client.on("message", (topic, payload) => console.log("message", topic, payload.toString()));
client.subscribe(filter, { qos: 1 }, (error) => error || console.log("subscribed"));
readline.createInterface({ input: process.stdin }).on("line", (line) => {
  const [topic, payload] = line.split(" ");
  client.publish(topic, payload, { qos: 1 }, (error) => error || console.log("acknowledged", payload));
});
