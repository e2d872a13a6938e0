// Package discover takes the place of github.com/hashicorp/go-discover in the lab's build of Consul.
//
// Consul uses it to find servers through the APIs of ten clouds. The lab's servers find each other by name, and the
// clouds' SDKs take longer to compile than the rest of Consul.
package discover

import (
	"errors"
	"log"
)

// Provider finds the addresses of servers in one cloud.
type Provider interface {
	Addrs(arguments map[string]string, logger *log.Logger) ([]string, error)
	Help() string
}

// Providers is empty: no cloud is built in.
var Providers = map[string]Provider{}

// Discover finds addresses of servers.
type Discover struct{}

// Option changes a Discover.
type Option func(*Discover) error

// New returns a Discover that finds nothing.
func New(...Option) (*Discover, error) { return &Discover{}, nil }

// WithUserAgent is accepted and has no effect.
func WithUserAgent(string) Option { return nil }

// WithProviders is accepted and has no effect.
func WithProviders(map[string]Provider) Option { return nil }

// Names returns the names of the providers: none.
func (*Discover) Names() []string { return nil }

// Addrs returns an error: Consul asks only for addresses of the form "provider=NAME".
func (*Discover) Addrs(string, *log.Logger) ([]string, error) {
	return nil, errors.New("the lab's build of Consul has no cloud auto-join")
}
