// Package bridges tests the bridges to other MQTT brokers in a simulated company. The other broker is a
// hub, or a script where it has to misbehave.
package bridges
