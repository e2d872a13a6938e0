// Package k8s takes the place of go-discover's provider for Kubernetes.
package k8s

import (
	"errors"
	"log"
)

// Provider finds nothing.
type Provider struct{}

// Addrs returns an error.
func (*Provider) Addrs(map[string]string, *log.Logger) ([]string, error) {
	return nil, errors.New("the lab's build of Consul has no auto-join through Kubernetes")
}

// Help returns a description of the provider.
func (*Provider) Help() string { return "not in the lab's build" }
