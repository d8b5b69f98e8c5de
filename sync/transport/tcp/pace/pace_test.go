package pace

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"
)

const ms = time.Millisecond

// line models a socket that sends as fast as the line and the pacer permit.
type line struct {
	rate   int // bytes per second
	rtt    time.Duration
	random float64 // the share of packets at which a random loss begins
	// congestion is the share that is lost at the full rate. Below 80 % of that, a tenth of it remains.
	congestion float64

	rand    *rand.Rand
	pacer   Pacer
	sample  Sample
	setting Setting
	packets float64
	repairs []time.Time // when the sender will notice the losses that are under way
}

func (l line) start(seed uint64) *line {
	l.rand = rand.New(rand.NewPCG(seed, 1))
	l.sample = Sample{At: time.Unix(1e9, 0), Pace: l.rate, RTT: l.rtt, MinRTT: l.rtt}
	return &l
}

// run sends for the time d, or until the socket yields. It returns how long it ran, and the used share of the line.
func (l *line) run(d time.Duration) (took time.Duration, share float64) {
	s, before := &l.sample, l.sample
	for s.At.Sub(before.At) < d {
		rate, loss := l.rate, l.random+l.congestion
		if limit := l.setting.MaxRate; limit > 0 && limit < rate*4/5 {
			rate, loss = limit, l.random+l.congestion/10
		}
		packets := float64(rate) * Every.Seconds() / packetSize
		if l.rand.Float64() > math.Pow(1-loss, packets) {
			l.repairs = append(l.repairs, s.At.Add(l.rtt*5/4))
		}
		l.packets += packets
		s.At, s.Sent, s.Delivered = s.At.Add(Every), uint32(l.packets), int64(l.packets*packetSize)
		for ; len(l.repairs) > 0 && !l.repairs[0].After(s.At); l.repairs = l.repairs[1:] {
			s.Lost += 1 + l.rand.Uint32N(4)
		}
		yielded := l.setting.Yield
		if l.setting = l.pacer.Observe(*s); l.setting.Yield && !yielded {
			break
		}
	}
	return s.At.Sub(before.At), float64(s.rateSince(&before)) / float64(l.rate)
}

// With random loss the socket keeps BBR, and its tests cost little of the line.
func TestRandomLoss(t *testing.T) {
	for name, model := range map[string]line{
		"DSL":       {rate: 600_000, rtt: 30 * ms, random: 0.001},
		"LTE":       {rate: 1_200_000, rtt: 60 * ms, random: 0.005},
		"poor":      {rate: 240_000, rtt: 120 * ms, random: 0.03},
		"satellite": {rate: 360_000, rtt: 600 * ms, random: 0.01},
		"far":       {rate: 2_400_000, rtt: 200 * ms, random: 0.003},
		"fast":      {rate: 12_000_000, rtt: 20 * ms, random: 0.002},
	} {
		const runs, length = 40, 10 * time.Minute
		var mean float64
		for seed := range uint64(runs) {
			took, share := model.start(seed).run(length)
			if mean += share / runs; took < length {
				t.Errorf("%s, seed %d: the socket yields after %v", name, seed, took)
			}
		}
		if t.Logf("%s: %.1f %% of the line", name, 100*mean); mean < 0.96 {
			t.Errorf("%s: the socket uses %.1f %% of the line", name, 100*mean)
		}
	}
}

// With congestion the socket yields, also if that begins later, and tries BBR again after a while.
func TestCongestion(t *testing.T) {
	for seed := range uint64(40) {
		l := line{rate: 600_000, rtt: 70 * ms, congestion: 0.03}.start(seed)
		if took, _ := l.run(time.Hour); took > 30*time.Second {
			t.Errorf("seed %d: the socket yields after %v", seed, took)
		}
		l.congestion, l.random = 0, 0.003
		if l.run(yieldTime - time.Second); !l.setting.Yield || l.setting.Repair > 0 {
			t.Errorf("seed %d: before the time is over, the setting is %+v", seed, l.setting)
		}
		if l.run(2 * time.Second); l.setting.Yield {
			t.Errorf("seed %d: the socket still yields", seed)
		}
	}
	for seed := range uint64(40) {
		l := line{rate: 600_000, rtt: 70 * ms, random: 0.002}.start(seed)
		l.run(5 * time.Minute)
		l.congestion = 0.04
		if took, _ := l.run(time.Hour); took > time.Minute {
			t.Errorf("seed %d: the socket yields %v after the congestion has begun", seed, took)
		}
	}
}

// The bounds begin with the first loss. All but that on unsent bytes end with the losses, also during a test.
func TestSettingFollowsTheLosses(t *testing.T) {
	l := line{rate: 1_200_000, rtt: 60 * ms}.start(1)
	if l.run(time.Minute); l.setting != (Setting{}) {
		t.Errorf("without loss the setting is %+v", l.setting)
	}
	for l.random = 0.01; l.pacer.cause.phase != slow; {
		l.run(Every)
	}
	if want := (Setting{MaxRate: l.setting.MaxRate, Unsent: 30_000, Repair: 120 * ms}); l.setting != want || want.MaxRate/10_000 != 90 && want.MaxRate/10_000 != 89 {
		t.Errorf("during a test the setting is %+v", l.setting)
	}
	l.random = 0
	if l.run(time.Minute); l.setting != (Setting{Unsent: 30_000}) {
		t.Errorf("after the losses the setting is %+v", l.setting)
	}
}

// A limit from before a pause would slow the next backlog down.
func TestPauseEndsATest(t *testing.T) {
	l := line{rate: 1_200_000, rtt: 60 * ms, random: 0.01}.start(1)
	for l.pacer.cause.phase != slowing {
		l.run(Every)
	}
	l.sample.At = l.sample.At.Add(2 * time.Second)
	if l.run(Every); l.setting.MaxRate != 0 {
		t.Errorf("the setting is %+v", l.setting)
	}
}

func TestBrake(t *testing.T) {
	const rtt = time.Second
	var b brake
	s := Sample{At: time.Unix(1e9, 0), RTT: rtt, MinRTT: rtt}
	b.observe(&s)
	for i, round := range []struct {
		queue       time.Duration
		rate, limit int
	}{
		{0, 200_000, 0},
		{longQueue, 400_000, 0},
		{400 * ms, 400_000, 380_000},
		{200 * ms, 60_000, 380_000}, // the sender has waited for a repair
		{0, 380_000, 450_000},
		{0, 440_000, 495_000}, // the line has become faster
		{0, 100_000, 495_000},
		{300 * ms, 100_000, 418_000},
		{300 * ms, 100_000, 418_000},
		{300 * ms, 100_000, 95_000}, // and slower
		{300 * ms, 100_000, 95_000},
		{300 * ms, 100_000, 95_000},
		{300 * ms, 100_000, 95_000},
		{300 * ms, 100_000, 95_000},
		{300 * ms, 100_000, 95_000},
		{300 * ms, 100_000, 0}, // braking does not shorten this queue
	} {
		s.At, s.RTT, s.Delivered = s.At.Add(rtt), rtt+round.queue, s.Delivered+int64(round.rate)
		if got := b.observe(&s); got != round.limit {
			t.Errorf("round %d: the limit is %d, want %d", i, got, round.limit)
		}
	}
}
