package broker

import "testing"

// TestSuccessor checks that a queue group gets a message although all its members were replaced
// while a handler processed it.
func TestSuccessor(t *testing.T) {
	s := run(t, Options{})
	busy, done := make(chan struct{}), make(chan struct{})
	_, err := s.Account().Handle("orders.>", func(*Msg) { busy <- struct{}{}; <-done })
	check(t, err)
	a, b, p := rawDial(t, s), rawDial(t, s), rawDial(t, s)
	a.send(quiet + "SUB orders.new q 1\r\nPING\r\n")
	a.expect("PONG\r\n")
	p.send(quiet + "PUB orders.new 1\r\nx\r\n")
	<-busy
	b.send(quiet + "SUB orders.* q 1\r\nPING\r\n")
	b.expect("PONG\r\n")
	a.send("UNSUB 1\r\nPING\r\n")
	a.expect("PONG\r\n")
	close(done)
	b.expect("MSG orders.new 1 1\r\nx\r\n")
}

// TestBusyWorker checks that a queue group's messages go only to members that keep up, as long as
// there are any.
func TestBusyWorker(t *testing.T) {
	s := run(t, Options{})
	slow, fast := pipeDial(t, s), rawDial(t, s)
	slow.send(quiet + "SUB slow 1\r\nSUB work q 2\r\nPING\r\n")
	slow.expect("PONG\r\n")
	p := s.Account().NewPublisher()
	data := make([]byte, 64<<10)
	for !p.Congested("slow") {
		p.Publish("slow", "", nil, data)
		p.Flush()
	}
	if !p.Congested("work") {
		t.Error("a group is not congested whose only member is")
	}
	fast.send(quiet + "SUB work q 1\r\nPING\r\n")
	fast.expect("PONG\r\n")
	if p.Congested("work") {
		t.Error("a group is congested though one of its members is free")
	}
	for range 100 {
		p.Publish("work", "", nil, []byte("x"))
		p.Flush()
		fast.expect("MSG work 1 1\r\nx\r\n")
	}
}
