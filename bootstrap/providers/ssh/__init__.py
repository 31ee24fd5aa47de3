"""The provider `ssh`: existing hosts, prepared by the same script that a cloud's machines boot with."""
