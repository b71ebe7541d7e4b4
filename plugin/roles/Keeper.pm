package Keeper;

# Waits for disks in place of the plugin, for all volumes that a host stores (keeper.ts). It has no directory of a
# pool: openebs-mounter passes it an open mount or directory for each request.
#
#   hold VOLUME   as in Role.pm, for a copy of the plugin's mount of this volume
#   write DISK    writes to the directory that it receives, and then closes the connection
#   sync DISK     like write, but waits until the disk has the change
use strict;
use warnings;
use parent -norequire, 'Role';
use Role;

sub apply_spec {
    my ($self) = @_;
    $self->{spec} = $self->read_spec;
    $self->set_state('ready') if !$self->{terminating};
    return;
}

sub hold {
    my ($self, $client, $volume) = @_;
    return $self->run_mounter($client, 'hold ' . ($volume // ''), 'hold');
}

sub try_disk {
    my ($self, $client, $how, $disk) = @_;
    return $self->run_mounter($client, "$how " . ($disk // ''), $how);
}

sub is_holding { my ($self) = @_; return $self->running_children > 0 }

sub drained { my ($self) = @_; return !$self->is_holding }

sub status { return () }

sub tick { return }

sub shut_down { return }

1;
