// The manager of the Site operator. Nothing in it knows of kubesim.
//
//	kubesim go build -o manager ./cmd
//	kubesim explore scenario.yaml -- ./manager --leader-elect --bug
package main

import (
	"errors"
	"flag"
	"log"
	"log/slog"

	"github.com/go-logr/logr"
	"k8s.io/client-go/kubernetes/scheme"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/healthz"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
	webhookserver "sigs.k8s.io/controller-runtime/pkg/webhook"

	sitev1 "example.com/site-operator/api/v1"
	"example.com/site-operator/internal/controller"
	"example.com/site-operator/internal/webhook"
)

func main() {
	options := ctrl.Options{LeaderElectionID: "sites.example.com", Metrics: metrics.Options{BindAddress: "0"}}
	flag.BoolVar(&options.LeaderElection, "leader-elect", false, "Use leader election.")
	flag.StringVar(&options.LeaderElectionNamespace, "leader-elect-namespace", "default", "The namespace of the Lease.")
	flag.StringVar(&options.HealthProbeBindAddress, "health-probe-bind-address", "127.0.0.1:8081", "The address of /healthz.")
	webhookPort := flag.Int("webhook-port", 9443, "The port of the webhook server, or 0 for none.")
	bug := flag.Bool("bug", false, "Give backups generated names.")
	flag.Parse()
	ctrl.SetLogger(logr.FromSlogHandler(slog.Default().Handler()))
	if err := run(options, *webhookPort, *bug); err != nil {
		log.Fatal(err)
	}
}

func run(options ctrl.Options, webhookPort int, bug bool) error {
	if err := sitev1.AddToScheme(scheme.Scheme); err != nil {
		return err
	}
	options.WebhookServer = webhookserver.NewServer(webhookserver.Options{Host: "127.0.0.1", Port: webhookPort})
	manager, err := ctrl.NewManager(ctrl.GetConfigOrDie(), options)
	if err != nil {
		return err
	}
	reconciler := &controller.SiteReconciler{Client: manager.GetClient(), Bug: bug}
	err = errors.Join(reconciler.SetupWithManager(manager), manager.AddHealthzCheck("ping", healthz.Ping))
	if err == nil && webhookPort != 0 {
		err = webhook.SetupWithManager(manager)
	}
	if err != nil {
		return err
	}
	return manager.Start(ctrl.SetupSignalHandler())
}
