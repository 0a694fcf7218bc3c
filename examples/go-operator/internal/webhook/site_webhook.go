// Package webhook sets the defaults of a Site.
package webhook

import (
	"context"
	"time"

	ctrl "sigs.k8s.io/controller-runtime"

	sitev1 "example.com/site-operator/api/v1"
)

// SetupWithManager serves the webhook of config/webhook/manifests.yaml.
func SetupWithManager(manager ctrl.Manager) error {
	return ctrl.NewWebhookManagedBy(manager, &sitev1.Site{}).WithDefaulter(defaulter{}).Complete()
}

type defaulter struct{}

func (defaulter) Default(_ context.Context, site *sitev1.Site) error {
	if site.Spec.BackupAfter.Duration == 0 {
		site.Spec.BackupAfter.Duration = time.Hour
	}
	return nil
}
