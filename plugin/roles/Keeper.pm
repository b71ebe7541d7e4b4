package Keeper;

# Waits for disks in place of the plugin, for all volumes that a host stores (keeper.ts). It has no directory of a
# pool: openebs-mounter passes it an open mount or directory for each request.
#
#   hold VOLUME   as in Role.pm, for a copy of the plugin's mount of this volume
#   freeze VOLUME as in Role.pm
#   write DISK    writes to the directory that it receives, and then closes the connection
#   sync DISK     like write, but waits until the disk has the change
#   duplicate ... copies the file that it receives, for a snapshot, a rollback or a clone (copy.h)
#   defragment ...   rewrites the most fragmented parts of the file that it receives (defragment.h)
#   send ..., receive ...   move a file into another pool (transfer.h)
#   erase         deletes the files in the directory that it receives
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

# A disk has one probe at a time. Copies and deletions run side by side, so each has a name of its own.
sub use_disk {
    my ($self, $client, $how, @arguments) = @_;
    return $self->run_mounter($client, "$how @arguments", $how) if $how eq 'write' || $how eq 'sync';
    return $self->run_mounter($client, 'job ' . ++$self->{jobs}, $how, @arguments);
}

sub is_holding { my ($self) = @_; return $self->running_children > 0 }

sub drained { my ($self) = @_; return !$self->is_holding }

sub status { return () }

sub tick { return }

sub shut_down { return }

1;
