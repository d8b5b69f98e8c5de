//go:build linux

package main

import (
	"bufio"
	"context"
	"fmt"
	"math"
	"net"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/eclipse/paho.golang/paho"
	mqtt "github.com/eclipse/paho.mqtt.golang"

	"petiole/test/faults/rig"
)

const password = "machine-password"

// kind is a machine's MQTT client. Its text is the machine's user and client ID.
type kind struct {
	program string // "paho" or "mosquitto"
	version string // "311" or "5"
	session string // "clean" or "persistent"
}

func (k kind) String() string { return k.program + k.version + k.session }

var kinds = []kind{
	{"paho", "311", "clean"},
	{"paho", "311", "persistent"},
	{"paho", "5", "clean"},
	{"paho", "5", "persistent"},
	{"mosquitto", "311", "clean"},
	{"mosquitto", "311", "persistent"},
	{"mosquitto", "5", "clean"},
	{"mosquitto", "5", "persistent"},
}

// delivery is a message that a machine has got.
type delivery struct {
	text       string
	connection int  // counts the machine's connections
	dropped    bool // the machine has broken its connection, and has not acknowledged
}

// machine subscribes to its commands, and connects again whenever its connection ends.
type machine struct {
	kind
	gateway   *gateway
	work      func() // runs before Paho acknowledges a delivery
	dropEvery int    // makes Paho drop every nth delivery, unless it is 0
	stop      func() // switches the machine off

	mu          sync.Mutex
	connections int
	deliveries  []delivery
}

// switchOn runs the machine until ctx ends, or until stop is called.
func (m *machine) switchOn(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	m.stop = func() { cancel(); running.Wait() }
	running.Go(func() {
		for rig.Pause(ctx, 50*time.Millisecond) == nil {
			m.connect(ctx)
		}
	})
}

// connect runs the client until it gives up. It reports no errors, because a machine that never connects leaves its
// orders open.
func (m *machine) connect(ctx context.Context) {
	if m.program == "mosquitto" {
		m.runMosquitto(ctx)
		return
	}
	conn, err := net.Dial("tcp", m.gateway.mqtt)
	if err != nil {
		return
	}
	defer conn.Close()
	connection := m.nextConnection()
	handle := func(payload []byte) {
		dropped := m.dropEvery > 0 && (len(m.got())+1)%m.dropEvery == 0
		m.record(delivery{string(payload), connection, dropped})
		m.work()
		if dropped {
			conn.Close()
		}
	}
	if m.version == "5" {
		m.runPaho5(ctx, conn, handle)
	} else {
		m.runPaho3(ctx, conn, handle)
	}
}

func (m *machine) filter() string { return "cmd/" + m.String() + "/#" }

func (m *machine) runPaho3(ctx context.Context, conn net.Conn, handle func([]byte)) {
	ctx, end := context.WithCancel(ctx)
	defer end()
	options := mqtt.NewClientOptions().AddBroker("tcp://" + m.gateway.mqtt).SetProtocolVersion(4).SetAutoReconnect(false)
	options.SetClientID(m.String()).SetUsername(m.String()).SetPassword(password).SetCleanSession(m.session == "clean")
	options.SetCustomOpenConnectionFn(func(*url.URL, mqtt.ClientOptions) (net.Conn, error) { return conn, nil })
	options.SetConnectionLostHandler(func(mqtt.Client, error) { end() })
	options.SetDefaultPublishHandler(func(_ mqtt.Client, msg mqtt.Message) { handle(msg.Payload()) })
	client := mqtt.NewClient(options)
	if finish(ctx, client.Connect()) == nil && finish(ctx, client.Subscribe(m.filter(), 1, nil)) == nil {
		<-ctx.Done()
	}
}

// finish waits for the result of a call to Paho.
func finish(ctx context.Context, t mqtt.Token) error {
	select {
	case <-t.Done():
		return t.Error()
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (m *machine) runPaho5(ctx context.Context, conn net.Conn, handle func([]byte)) {
	client := paho.NewClient(paho.ClientConfig{Conn: conn})
	client.AddOnPublishReceived(func(r paho.PublishReceived) (bool, error) {
		handle(r.Packet.Payload)
		return true, nil
	})
	login := &paho.Connect{ClientID: m.String(), CleanStart: m.session == "clean"}
	login.Username, login.UsernameFlag = m.String(), true
	login.Password, login.PasswordFlag = []byte(password), true
	if !login.CleanStart {
		login.Properties = &paho.ConnectProperties{SessionExpiryInterval: new(uint32(math.MaxUint32))}
	}
	if _, err := client.Connect(ctx, login); err != nil {
		return
	}
	ctx, end := context.WithCancel(ctx)
	defer end()
	go func() {
		<-client.Done()
		end()
	}()
	if _, err := client.Subscribe(ctx, &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: m.filter(), QoS: 1}}}); err == nil {
		<-ctx.Done()
	}
}

// runMosquitto runs mosquitto_sub, which reconnects by itself. That program acknowledges a message before it prints
// it, so the machine may be switched off only while it has no order.
func (m *machine) runMosquitto(ctx context.Context) {
	address := url.URL{Scheme: "mqtt", User: url.UserPassword(m.String(), password), Host: m.gateway.mqtt}
	args := []string{"-L", address.String() + "/" + m.filter(), "-V", "mqttv" + m.version, "-i", m.String(), "-q", "1", "-d", "-F", "got %p"}
	if m.session == "persistent" {
		args = append(args, "-c")
	}
	cmd := exec.CommandContext(ctx, "mosquitto_sub", args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // the rig may exit before ctx has ended it
	out, err := cmd.StdoutPipe()
	if err != nil || cmd.Start() != nil {
		return
	}
	var connection int
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if text, ok := strings.CutPrefix(lines.Text(), "got "); ok {
			m.record(delivery{text: text, connection: connection})
		} else if strings.Contains(lines.Text(), "received CONNACK") {
			connection = m.nextConnection()
		}
	}
	_ = cmd.Wait() // see connect
}

func (m *machine) nextConnection() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.connections++
	return m.connections
}

func (m *machine) record(d delivery) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.deliveries = append(m.deliveries, d)
}

func (m *machine) got() []delivery {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.deliveries)
}

func (m *machine) label() string { return fmt.Sprintf("%s at %s", m.kind, m.gateway.name) }
